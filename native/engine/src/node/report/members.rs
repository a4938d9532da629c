//! Collects the status and the advertised URL of the other members. Needs neither a leader nor a quorum.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::base::edn::Edn;
use crate::base::error::{Code, Failure};
use crate::base::machine::Outcome;
use crate::node::core::Core;
use crate::node::report::status;
use crate::node::state::messages::{MEMBER_REPORT, decode, encode};
use crate::node::tasks::service;

const URL_BYTES_MAX: usize = 2048;
const CALL_TIMEOUT: Duration = Duration::from_millis(700);

/// The advertised URL, and the status as EDN.
type Report = (Option<String>, String);

/// Parses the body of [`crate::session::Op::Advertise`]. Fails with `Invalid`.
pub fn parse_url(body: &[u8]) -> Result<Option<String>, Failure> {
    let url = std::str::from_utf8(body).ok().filter(|url| url.len() <= URL_BYTES_MAX).ok_or_else(|| {
        Failure::invalid(format!("The advertised URL must be at most {URL_BYTES_MAX} bytes of UTF-8."))
    })?;
    Ok((!url.is_empty()).then(|| url.to_string()))
}

/// This node's response to [`MEMBER_REPORT`].
pub fn local(core: &Core) -> Outcome {
    let url = core.diagnostics.url.lock().clone();
    encode::<Report>(&(url, status::status(core).to_string()))
}

/// Completes `ticket` as [`crate::session::Kind::MemberReports`] describes.
pub async fn collect(core: Arc<Core>, ticket: u64) {
    let (core, me) = (&core, service::about(&core));
    let calls = me.members.iter().filter(|(id, _)| *id != me.node).map(|(id, member)| async move {
        let address = core.config.reach(&member.name, &member.address);
        describe(
            &member.name,
            core.network.peers.call(address, Some(*id), MEMBER_REPORT, Bytes::new(), CALL_TIMEOUT).await,
        )
    });
    let reports = join_all(calls).await.join(" ");
    core.answer(ticket, Ok(format!("[{reports}]").into()));
}

fn describe(name: &str, response: Outcome) -> String {
    let edn = Edn::map().text("name", name);
    match response.and_then(|body| decode::<Report>(&body)) {
        // Quoted, so that one member's malformed status cannot corrupt the others'.
        Ok((url, status)) => {
            edn.raw("reachable", true).text_or_nil("url", url.as_deref()).text("status", &status).end()
        }
        // Releases before 0.4.0 reject the call as unknown.
        Err(failure) => edn.raw("reachable", failure.code == Code::Invalid).end(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_of_an_older_release_is_reachable_without_a_status() {
        let report = describe("b", Err(Failure::invalid("There is no call of kind 44.")));
        assert!(report.contains(":reachable true") && !report.contains(":status"), "{report}");
    }
}
