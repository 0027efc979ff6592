//! `resize --optional-without`: a deployment that stops no machine may go on without a cluster.

use quorate_io_tokio::resolver;

use crate::command_line::Failure;

/// The words of all resolvers for an unknown name. The error has no kind of its own.
const NO_SUCH_NAME: [&str; 2] = ["not known", "No address associated"];

/// Turns the failure into a warning, if hosts are named and none of them exists.
pub(super) async fn excuse(mut failure: Failure, hosts: &[String]) -> Result<(), Failure> {
    if hosts.is_empty() {
        return Err(failure);
    }
    for host in hosts {
        let finding = match resolver::resolve(host, 0).await {
            Err(error) if NO_SUCH_NAME.iter().any(|text| error.to_string().contains(text)) => {
                continue;
            }
            Err(error) => format!("may exist ({error})"),
            Ok(_) => "exists".to_owned(),
        };
        failure.text += &format!("\n{host} {finding}, and may have a vote. Do not stop it yet");
        return Err(failure);
    }
    eprintln!(
        "Warning: the size is not set: {}\nNo machine has to leave. If the size is new, repeat \
         this once the cluster works.",
        failure.text
    );
    Ok(())
}
