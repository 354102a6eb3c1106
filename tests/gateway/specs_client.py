"""Uses docs/shop.json through the client that was generated from its OpenAPI document."""
import sys

from client import Client, models
from client.api.v1 import get_shop_v1_greeting, get_shop_v1_orders_id, post_shop_v1_orders

client = Client(sys.argv[1], httpx_args={"trust_env": False})
assert get_shop_v1_greeting.sync(client=client, name="Zoë & Al") == {"text": "Hello, Zoë & Al"}
placed = post_shop_v1_orders.sync_detailed(client=client, body=models.PostShopV1OrdersJsonBody(item="tea", count=2))
assert (placed.status_code, placed.headers.get("location")) == (201, "/shop/v1/orders/7"), placed
assert placed.parsed["order"] == {"item": "tea", "count": 2}, placed
missing = get_shop_v1_orders_id.sync_detailed(8, client=client)
assert (missing.status_code, missing.parsed.code) == (404, "shop.error.no_such_order"), missing
