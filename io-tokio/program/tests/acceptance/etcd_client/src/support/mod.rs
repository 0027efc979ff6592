//! Waiting, which the steps do only between two attempts.

use std::time::Duration;

pub async fn pause() {
    tokio::time::sleep(Duration::from_millis(100)).await;
}
