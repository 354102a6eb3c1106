"""Uses each grant of the OAuth2 server whose base URL is the argument."""

import sys

import jwt
import requests
from oauthlib.oauth2 import BackendApplicationClient, LegacyApplicationClient
from requests_oauthlib import OAuth2Session

base, secret = sys.argv[1], "a+secret/100%"
token_url = f"{base}/oauth/token"

service = OAuth2Session(client=BackendApplicationClient("shop"))
assert "refresh_token" not in service.fetch_token(token_url, client_secret=secret, include_client_id=True)
assert service.get(f"{base}/me").json()["authid"] == "shop"

client = LegacyApplicationClient("shop")
user = OAuth2Session(client=client)
first = user.fetch_token(token_url, username="ann", password="correct horse", client_secret=secret)
second = user.refresh_token(token_url, auth=("shop", secret))
assert second["refresh_token"] != first["refresh_token"]
assert user.get(f"{base}/me").json()["authid"] == "ann"

key = jwt.PyJWKClient(f"{base}/oauth/jwks").get_signing_key_from_jwt(second["access_token"])
claims = jwt.decode(second["access_token"], key.key, algorithms=["EdDSA"], audience="realm1")
assert (claims["sub"], claims["client_id"]) == ("ann", "shop")
assert isinstance(claims["iat"], int) and claims["exp"] - claims["iat"] == second["expires_in"]

url, headers, body = client.prepare_token_revocation_request(f"{base}/oauth/revoke", second["access_token"])
requests.post(url, body, headers=headers, auth=("shop", secret)).raise_for_status()
assert user.get(f"{base}/me").status_code == 401
