//! Lists the commands of pages that no test runs, with the reason, and checks that what they name
//! exists. A page or block that is neither run nor listed is a failure.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde_json::Value;

use super::PAGES;
use super::page::{Block, blocks, read};
use crate::linked;
use crate::support::round::workspace;

/// Pages for people who change Quorate. Their commands build and test it for minutes to hours, as
/// `.ci/run` does.
const FOR_DEVELOPERS: [&str; 5] = [
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "docs/fuzzing.md",
    "docs/internals/simulator.md",
    "docs/simulation.md",
];

const COMPARISONS: &str = "docs/internals/benchmarks.md";

const BY_HAND: &str = "needs etcd's service and no --join, unlike the cluster of the page's test";

/// Blocks that are not run: page, beginning of the block, reason.
const NOT_RUN: &[(&str, &str, &str)] = &[
    ("README.md", "$ cargo sim run", "builds for minutes; .ci/readme-sim runs it"),
    ("README.md", "$ cargo sim --planted", "builds for minutes; .ci/readme-sim runs it"),
    ("docs/chaos.md", "quorate dev --chaos -- go", "takes minutes; dev::chaos:: runs it"),
    ("docs/chaos.md", "quorate dev --chaos -- python3", "takes minutes; dev::chaos:: runs it"),
    ("docs/chaos.md", "quorate dev --chaos --endpoints", "needs an etcd"),
    ("docs/chaos.md", "run 3 of", "the output of the command before it"),
    ("docs/chaos.md", "// follow_test.go", "dev::chaos:: runs the example in Go"),
    ("docs/chaos.md", "// wrong:", "dev::chaos:: runs the example in Go"),
    ("docs/chaos.md", "// right:", "dev::chaos:: runs the example in Go"),
    ("docs/chaos.md", "# test_register.py", "dev::chaos:: runs the example in Python"),
    ("docs/chaos.md", "# wrong:", "dev::chaos:: runs the example in Python"),
    ("docs/chaos.md", "# right:", "dev::chaos:: runs the example in Python"),
    ("docs/chaos.md", "compact at", "a unit test reads each kind of line"),
    ("docs/recover.md", "quorate ctl cluster recover", "join::leaderless:: loses the disks"),
    ("docs/emergency.md", "export ETCDCTL_", "guides::tls_cluster runs the page with such files"),
    ("docs/restore.md", "export URL=", BY_HAND),
    ("docs/restore.md", "quorate backup restore $URL --at", BY_HAND),
    ("docs/restore.md", "restored revision", "the output of the command before it"),
    ("docs/restore.md", "quorate backup restore $URL --timeline", BY_HAND),
    ("docs/restore.md", "chown -R etcd:", BY_HAND),
    ("docs/restore.md", "quorate ctl cluster status", BY_HAND),
    // The first match counts, so the longer beginning comes first.
    ("docs/restore.md", "systemctl stop etcd  ", BY_HAND),
    ("docs/restore.md", "systemctl stop etcd", "guides::migration runs it with etcd's service"),
    ("docs/discovery.md", "quorate discover", "needs three clusters; registry:: runs two"),
    ("docs/embedding.md", "let server =", "an excerpt of the crate that .ci/embedding runs"),
    ("docs/debian.md", "quorate secret issue", "needs the group that the package creates"),
    ("docs/install.md", "rustup component", "builds for minutes; packaging:: runs the load"),
    ("docs/install.md", "podman tag", "needs podman, and a registry"),
    ("docs/install.md", "podman build", "needs podman, and an image from a registry"),
    (
        "docs/install.md",
        "io-tokio/packaging/release",
        "builds for minutes; .ci/release files runs it",
    ),
    (
        "docs/kubernetes.md",
        "io-tokio/packaging/helm",
        "needs Kubernetes; .ci/release chart has one",
    ),
    ("docs/kubernetes.md", "podman build", "needs podman, and a registry"),
    ("docs/kubernetes.md", "# kubeadm.yaml", "kubeadm needs a node; deployments:: has its flags"),
    ("docs/kubernetes.md", "# patches/etcd.yaml", "kubeadm needs a node"),
    ("docs/kubernetes.md", "kubeadm init", "kubeadm needs a node"),
    ("docs/kubernetes.md", "export ETCDCTL_", "needs a node; migration:: adopts such members"),
    ("docs/kubernetes.md", "# kubeadm-external.yaml", "kubeadm needs a node"),
    ("docs/kubernetes.md", "quorate secret new", "needs Kubernetes; .ci/release chart has one"),
    ("docs/kubernetes.md", "helm upgrade", "needs Kubernetes; .ci/release chart has one"),
    ("docs/kubernetes.md", "kubectl exec", "needs Kubernetes; .ci/release chart has one"),
    ("docs/kubernetes.md", "kubectl delete pvc", "needs Kubernetes; .ci/release chart has one"),
    ("docs/resolvers.md", "# /etc/unbound/", "registry::resolvers:: runs it"),
    ("docs/resolvers.md", "# /etc/dnsmasq.d/", "registry::resolvers:: runs it"),
    ("docs/resolvers.md", "# /etc/bind/named.conf.options", "registry::resolvers:: runs it"),
    ("docs/resolvers.md", "# /etc/bind/named.conf.local", "registry::resolvers:: runs it"),
    ("docs/resolvers.md", "# /etc/systemd/", "registry::resolvers:: runs it"),
    ("docs/resolvers.md", "# /etc/haproxy/", "registry::resolvers:: runs it"),
    ("docs/bench.md", "quorate bench failover", "takes minutes; bench:: runs one trial"),
    ("docs/metrics.md", "rate(quorate_slowest", "a query; slow_calls:: reads its series"),
    (COMPARISONS, "target/release/compare counts", "takes minutes; .ci/release counts runs it"),
    (COMPARISONS, "cargo build --release", "takes minutes to hours"),
    (COMPARISONS, "mvn -f", "takes an hour"),
    (COMPARISONS, "target/release/compare strain", "takes minutes"),
    (COMPARISONS, "target/release/discovery", "takes minutes"),
    (COMPARISONS, "cargo bench", "takes minutes"),
];

/// The position of a block in [`NOT_RUN`].
pub(super) fn listed(page: &str, block: &Block) -> Option<usize> {
    let first = block.lines.first()?;
    NOT_RUN.iter().position(|(of, start, _)| *of == page && first.starts_with(start))
}

/// All pages of the workspace, by their path in it.
pub(super) fn pages() -> Vec<String> {
    let mut pages = Vec::new();
    for folder in ["", "docs/", "docs/examples/", "docs/decisions/", "docs/internals/"] {
        for entry in fs::read_dir(workspace().join(folder)).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name.ends_with(".md") {
                pages.push(format!("{folder}{name}"));
            }
        }
    }
    pages
}

#[test]
fn every_block_is_run_or_listed() {
    let mut unused: BTreeSet<_> = NOT_RUN.iter().collect();
    for page in pages().iter().filter(|page| !FOR_DEVELOPERS.contains(&page.as_str())) {
        for block in blocks(&read(page)) {
            if listed(page, &block).is_some_and(|at| unused.remove(&NOT_RUN[at])) {
                continue;
            }
            let is_run = PAGES.contains(&page.as_str()) && !block.commands().is_empty();
            assert!(is_run, "{page}: neither run nor listed here: {:?}", block.lines.first());
        }
    }
    assert!(unused.is_empty(), "not in the pages any more: {unused:?}");
}

/// The names of all packages, programs, tests, benchmarks and features of the workspace.
fn targets() -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
        .current_dir(workspace())
        .output()
        .unwrap();
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let mut names = BTreeSet::new();
    for package in metadata["packages"].as_array().unwrap() {
        names.extend(package["features"].as_object().unwrap().keys().cloned());
        let targets = package["targets"].as_array().unwrap();
        let named = targets.iter().chain([package]);
        names.extend(named.map(|it| it["name"].as_str().unwrap().to_owned()));
    }
    names
}

#[test]
fn files_and_targets_of_commands_exist() {
    let targets = targets();
    let mut checked = 0;
    for page in pages() {
        let lines = blocks(&read(&page)).into_iter().flat_map(|block| block.lines);
        for line in lines {
            let words: Vec<&str> = line.split_whitespace().collect();
            for (at, word) in words.iter().enumerate() {
                if ["io-tokio/", "docs/", ".ci/"].iter().any(|folder| word.starts_with(folder)) {
                    assert!(workspace().join(word).exists(), "{page}: {word}");
                    checked += 1;
                }
                let is_name = ["-p", "--bin", "--test", "--bench", "--features"].contains(word);
                if is_name && line.contains("cargo ") | line.starts_with("    -p ") {
                    assert!(targets.contains(words[at + 1]), "{page}: {line}");
                    checked += 1;
                }
            }
        }
    }
    assert!(checked > 40, "{checked}");
}

/// `compare` is not built for this test, but its flags are fields of a type.
#[test]
fn flags_of_the_comparison_exist() {
    let fields = read("benches/src/compare/cli.rs");
    let lines = blocks(&read(COMPARISONS)).into_iter().flat_map(|block| block.lines);
    let mut checked = 0;
    for line in lines {
        let arguments = line.split_once("compare ").map_or("", |(_, arguments)| arguments);
        let flags = arguments.split_whitespace().filter_map(|word| word.strip_prefix("--"));
        for flag in flags.filter(|flag| !flag.is_empty()) {
            let field = format!("    pub(crate) {}:", flag.replace('-', "_"));
            assert!(fields.contains(&field), "{line}");
            checked += 1;
        }
    }
    assert!(checked > 8, "{checked}");
}

/// Help whose flags the text mentions without a command.
const HELP: [&str; 28] = [
    "--help",
    "backup restore --help",
    "backup undo --help",
    "backup verify --help",
    "bench kubernetes --help",
    "bench options",
    "bench range --help",
    "ctl check perf --help",
    "ctl cluster recover --help",
    "ctl cluster resize --help",
    "ctl cluster retire --help",
    "ctl diff --help",
    "ctl limit set --help",
    "ctl make-mirror --help",
    "ctl member add --help",
    "ctl migrate --help",
    "ctl options",
    "ctl top --help",
    "ctl usage --help",
    "dev --help",
    "discover --help",
    "gateway start --help",
    "grpc-proxy start --help",
    "register --help",
    "render --help",
    "secret issue --help",
    "utl recover --help",
    "utl snapshot restore --help",
];
/// Flags of etcd and Kubernetes that Quorate does not have, as the pages say.
const FOREIGN: &str = "--experimental- --resolver-prefix --resolver-ttl --patches --no-hooks \
    --etcd-servers --etcd-cafile --etcd-certfile --etcd-keyfile";

/// What `quorate` prints with these arguments.
pub(super) fn output(arguments: &str) -> String {
    let arguments = arguments.split_whitespace();
    let output = Command::new(linked().program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn commands_and_flags_in_the_text_exist() {
    let common = HELP.map(output).concat() + &read("docs/flags.md") + FOREIGN;
    let others = [
        "docs/exposure.md",
        "docs/kubernetes.md",
        "docs/metrics.md",
        "docs/resolvers.md",
        "docs/sizing.md",
        "docs/tls.md",
    ];
    let mut commands = BTreeSet::new();
    for page in PAGES.iter().chain(&others) {
        // Every second part is a block, and of the rest, every second part is code.
        let text: String = read(page).split("```").step_by(2).collect();
        let code = text.split('`').skip(1).step_by(2);
        let is_foreign = |code: &str| code.starts_with("cargo ") || code.starts_with("journalctl ");
        for code in code.filter(|code| !is_foreign(code)) {
            let (command, flags) = code.split_at(code.find("--").unwrap_or(code.len()));
            let command = command.replace("etcdctl ", "quorate ctl ");
            let help = match command.strip_prefix("quorate ") {
                Some(command) => output(&format!("{command} --help")),
                None => String::new(),
            };
            for flag in flags.split_whitespace().filter(|word| word.starts_with("--")) {
                let name = flag.split(['=', ',']).next().unwrap();
                let is_known = help.contains(name) || common.contains(name);
                assert!(is_known, "{page}: {code}");
            }
            commands.insert(command);
        }
    }
    assert!(commands.iter().filter(|it| it.starts_with("quorate ")).count() > 8, "{commands:?}");
}
