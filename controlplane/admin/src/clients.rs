//! Takes the orders that come from the data plane.

use crate::endpoints::Endpoints;
use crate::orders::Orders;
use drivers::io::calls::Asked;
use drivers::io::issuers::Fetcher;
use procedures::{Rejection, Service, table};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Performs the calls of clients, for ever.
pub async fn serve_clients(orders: Orders, keys: Fetcher) {
    let Some(mut asked) = orders.handle.take_calls().await else { return };
    let places = Arc::new(Semaphore::new(CLIENTS_MAX));
    let endpoints = Arc::new(Endpoints::new(orders.clone(), keys));
    while let Some(Asked { from, order }) = asked.recv().await {
        if order.asker.is_gateway() {
            let (endpoints, handle) = (Arc::clone(&endpoints), orders.handle.clone());
            tokio::spawn(async move { handle.answer(from, &endpoints.perform(order).await).await });
            continue;
        }
        let place = Arc::clone(&places).acquire_owned().await.expect("the semaphore is never closed");
        let orders = orders.clone();
        tokio::spawn(async move {
            // As an order, such a call would skip the shard's check of its names and keys.
            let reply = match table::named(&order.procedure).map(|it| it.service) {
                Some(Service::Coordination) => Rejection::unknown_procedure(&order.procedure).into(),
                _ => orders.perform(order).await,
            };
            orders.handle.answer(from, &reply).await;
            drop(place);
        });
    }
}

/// Orders of clients at a time.
const CLIENTS_MAX: usize = 64;
