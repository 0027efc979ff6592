//! Tests with a real member, and with a real cluster, inside the test's process.

use etcd_client::Client;
use quorate::{Cluster, Server};

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[tokio::test]
async fn watcher_sees_a_put() -> Outcome {
    let server = Server::builder().start().await?;
    let mut client = Client::connect(server.endpoints(), None).await?;

    let mut changes = client.watch("greeting", None).await?;
    assert!(changes.message().await?.is_some_and(|it| it.created()));
    client.put("greeting", "hello", None).await?;

    let change = changes.message().await?.ok_or("the watch has ended")?;
    assert_eq!(change.events()[0].kv().map(|it| it.value()), Some(&b"hello"[..]));
    Ok(())
}

#[tokio::test]
async fn write_outlives_its_leader() -> Outcome {
    let mut cluster = Cluster::start(3).await?;
    let endpoints = cluster.endpoints();
    let first = cluster.leader().await?;
    Client::connect([&endpoints[first]], None).await?.put("order", "17", None).await?;

    cluster.kill(first).await;

    let second = cluster.leader().await?;
    let found = Client::connect([&endpoints[second]], None).await?.get("order", None).await?;
    assert_eq!(found.kvs()[0].value_str()?, "17");
    Ok(())
}
