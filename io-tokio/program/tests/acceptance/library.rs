//! The library: members and clusters inside this process.

use std::net::TcpListener;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;
use std::{env, fs};

use log::LevelFilter;
use quorate_io_tokio::embed::{Builder, Cluster, Error, Server, Stopped};
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::{MemberRemoveRequest, PutRequest, RangeRequest};
use quorate_test_harness::{require_own_process, require_own_process_with};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};

use crate::support::assert_eventually;
use crate::support::held::Held;

async fn connect(endpoint: &str) -> Result<Channel, tonic::transport::Error> {
    Endpoint::from_shared(endpoint.to_owned()).unwrap().connect().await
}

/// Returns the ID of the member that answered.
async fn put(endpoint: &str, value: &'static str) -> Result<u64, tonic::Status> {
    let request = PutRequest { key: "key".into(), value: value.into(), ..PutRequest::default() };
    let response = KvClient::new(connect(endpoint).await.unwrap()).put(request).await?;
    Ok(response.into_inner().header.unwrap().member_id)
}

async fn get(endpoint: &str, serializable: bool) -> bytes::Bytes {
    let request = RangeRequest { key: "key".into(), serializable, ..RangeRequest::default() };
    let response = KvClient::new(connect(endpoint).await.unwrap()).range(request).await;
    response.unwrap().into_inner().kvs.remove(0).value
}

fn is_empty(folder: &TempDir) -> bool {
    fs::read_dir(folder.path()).unwrap().next().is_none()
}

#[test]
async fn data_directory_outlives_its_member_and_is_locked() {
    require_own_process();
    let folder = TempDir::new().unwrap();
    let builder = Server::builder().data_dir(folder.path());
    let server = builder.clone().start().await.unwrap();
    put(&server.endpoints()[0], "kept").await.unwrap();
    let second = builder.clone().start().await.unwrap_err();
    assert!(matches!(&second, Error::Start(why) if why.contains("is held by")), "{second}");
    assert_eq!(server.shutdown().await, Stopped::Requested);

    let server = builder.clone().start().await.unwrap();
    let endpoint = server.endpoints().remove(0);
    assert_eq!(get(&endpoint, false).await, "kept");
    drop(server);
    assert!(connect(&endpoint).await.is_err());
    builder.start().await.unwrap();
}

#[test]
async fn member_with_a_slow_disk_keeps_its_directory_until_it_has_stopped() {
    const POINTS: &str = "QUORATE_TEST_POINTS";
    let folder = TempDir::new().unwrap();
    require_own_process_with(&[(POINTS, folder.path().as_os_str())]);
    let builder = Server::builder().data_dir(folder.path());
    let server = builder.clone().start().await.unwrap();
    put(&server.endpoints()[0], "kept").await.unwrap();
    let store = Held::at(PathBuf::from(env::var_os(POINTS).unwrap()).join("measure-disk"));
    store.wait_until_reached();

    // The program would give up on its store in less than this time.
    let mut shutdown = pin!(server.shutdown());
    let early = timeout(Duration::from_secs(3), &mut shutdown).await;
    drop(store);
    assert!(early.is_err(), "{early:?}");
    assert_eq!(shutdown.await, Stopped::Requested);
    let server = builder.start().await.unwrap();
    assert_eq!(get(&server.endpoints()[0], false).await, "kept");
}

#[test]
async fn flags_and_files_of_etcd_are_read() {
    let folder = TempDir::new().unwrap();
    let data_dir = folder.path().join("data").display().to_string();
    let free = "http://127.0.0.1:0";
    let settings = [
        ("data-dir", data_dir.as_str()),
        ("listen-client-urls", free),
        ("advertise-client-urls", free),
        ("listen-peer-urls", free),
        ("max-request-bytes", "100"),
    ];
    let file = folder.path().join("etcd.yaml");
    fs::write(&file, settings.map(|(name, it)| format!("{name}: {it}\n")).concat()).unwrap();
    let flags = settings.map(|(name, value)| format!("--{name}={value}"));
    for builder in [Builder::from_flags(flags), Builder::from_file(&file)] {
        let server = builder.start().await.unwrap();
        let refused = put(&server.endpoints()[0], "long".repeat(50).leak()).await.unwrap_err();
        assert_eq!(refused.message(), "etcdserver: request is too large");
    }
    let ignored = Builder::from_file(&file).flag("name", "a").start().await.unwrap_err();
    assert!(matches!(ignored, Error::Settings(why) if why.contains("configuration file")));
}

#[test]
async fn wrong_settings_are_errors_and_write_nothing() {
    let folder = TempDir::new().unwrap();
    let builder = Server::builder().data_dir(folder.path());
    for (name, value) in [("no-such-flag", "1"), ("election-timeout", "soon"), ("help", "true")] {
        let error = builder.clone().flag(name, value).start().await.unwrap_err();
        assert!(matches!(&error, Error::Settings(why) if why.contains(name)), "{error}");
    }
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", taken.local_addr().unwrap());
    let at_url =
        builder.clone().flag("listen-client-urls", &url).flag("advertise-client-urls", url);
    let error = at_url.clone().start().await.unwrap_err();
    assert!(matches!(&error, Error::Start(why) if why.contains("in use")), "{error}");
    assert!(matches!(Cluster::start_with(3, at_url).await, Err(Error::Settings(_))));
    assert!(matches!(Cluster::start_with(0, builder).await, Err(Error::Settings(_))));
    assert!(is_empty(&folder));
}

#[test]
async fn start_without_a_majority_can_be_given_up() {
    require_own_process();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = "http://127.0.0.1:1";
    let other = silent.local_addr().unwrap();
    let folder = TempDir::new().unwrap();
    let builder = Server::builder().data_dir(folder.path());
    let builder = builder.flag("listen-peer-urls", "http://127.0.0.1:0");
    let builder = builder.flag("initial-advertise-peer-urls", own);
    let builder = builder.flag("initial-cluster", format!("default={own},other=http://{other}"));
    assert!(timeout(Duration::from_millis(300), builder.start()).await.is_err());
    // The directory is free, and no cluster was founded in it.
    Server::builder().data_dir(folder.path()).start().await.unwrap();
}

#[test]
async fn killed_members_refuse_connections_and_restart_with_their_data() {
    require_own_process();
    let folder = TempDir::new().unwrap();
    let builder = Server::builder().data_dir(folder.path());
    let mut cluster = Cluster::start_with(3, builder).await.unwrap();
    let endpoints = cluster.endpoints();
    let first = cluster.leader().await.unwrap();
    cluster.kill(first).await;
    assert!(connect(&endpoints[first]).await.is_err());
    let second = cluster.leader().await.unwrap();
    put(&endpoints[second], "missed").await.unwrap();
    for member in 0..3 {
        cluster.kill(member).await;
    }
    for member in 0..3 {
        cluster.restart(member).await.unwrap();
    }
    assert_eq!(get(&endpoints[first], false).await, "missed");
    cluster.move_leader(first).await.unwrap();
    assert_eq!(cluster.leader().await, Ok(first));
    cluster.shutdown().await;
    assert!(is_empty(&folder));
}

#[test]
async fn isolated_member_stays_behind_until_it_is_healed() {
    let cluster = Cluster::start(3).await.unwrap();
    let endpoints = cluster.endpoints();
    let first = cluster.leader().await.unwrap();
    put(&endpoints[first], "before").await.unwrap();
    cluster.isolate(first);
    let second = cluster.leader().await.unwrap();
    assert_ne!(first, second);
    put(&endpoints[second], "after").await.unwrap();
    assert_eq!(get(&endpoints[first], true).await, "before");
    cluster.heal();
    cluster.leader().await.unwrap();
    assert_eq!(get(&endpoints[first], false).await, "after");
}

#[test]
async fn removed_member_says_why_it_stopped() {
    let folder = TempDir::new().unwrap();
    let socket = |name: &str| format!("unix://{}/{name}", folder.path().display());
    let start = |name: &'static str| {
        let builder = Server::builder().flag("name", name).flag("strict-reconfig-check", false);
        let builder =
            builder.flag("initial-cluster", format!("a={},b={}", socket("a"), socket("b")));
        let builder = builder.flag("listen-peer-urls", socket(name));
        builder.flag("initial-advertise-peer-urls", socket(name)).start()
    };
    let (a, b) = tokio::try_join!(start("a"), start("b")).unwrap();
    let id = put(&b.endpoints()[0], "value").await.unwrap();
    let mut members = ClusterClient::new(connect(&a.endpoints()[0]).await.unwrap());
    members.member_remove(MemberRemoveRequest { id }).await.unwrap();
    assert_eq!(b.stopped().await, Stopped::Removed);
    assert_eq!(b.shutdown().await, Stopped::Removed);
}

/// Signal handlers, limits, the logger, and the numbers of threads and open files.
fn process_state() -> (Vec<String>, Rlimit, bool, usize) {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let is_wanted =
        |line: &&str| ["SigIgn", "SigCgt", "Threads"].iter().any(|it| line.contains(it));
    let lines = status.lines().filter(is_wanted).map(str::to_owned).collect();
    let files = fs::read_dir("/proc/self/fd").unwrap().count();
    let has_logger = ::tracing::dispatcher::has_been_set() || log::max_level() > LevelFilter::Off;
    (lines, getrlimit(Resource::Nofile), has_logger, files)
}

#[test]
async fn cluster_leaves_no_trace_in_its_process() {
    require_own_process();
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(1_000), ..limit }).unwrap();
    let before = process_state();
    let mut cluster = Cluster::start(3).await.unwrap();
    cluster.restart(1).await.unwrap();
    cluster.leader().await.unwrap();
    drop(cluster);
    assert_eventually(&before, process_state);
}
