//! Collects the status and the advertised URL of the other members. Needs neither a leader nor a quorum.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::edn::Edn;
use quorate_base::error::Failure;

use crate::node::core::Core;
use crate::node::peers::calls::{MemberReport, ReportStatus};
use crate::node::report::status;
use crate::node::service;

const URL_BYTES_MAX: usize = 2048;
const CALL_TIMEOUT: Duration = Duration::from_millis(700);

/// Parses the body of [`quorate_session::session::Op::Advertise`]. Fails with `Invalid`.
pub fn parse_url(body: &[u8]) -> Result<Option<String>, Failure> {
    let url = std::str::from_utf8(body).ok().filter(|url| url.len() <= URL_BYTES_MAX).ok_or_else(|| {
        Failure::invalid(format!("The advertised URL must be at most {URL_BYTES_MAX} bytes of UTF-8."))
    })?;
    Ok((!url.is_empty()).then(|| url.to_string()))
}

/// This node's response to [`ReportStatus`].
pub fn local(core: &Core) -> MemberReport {
    let url = core.diagnostics.url.lock().clone();
    MemberReport { url, status: status::status(core).to_string() }
}

/// Completes `ticket` as [`quorate_session::session::Kind::MemberReports`] describes.
pub async fn collect(core: Arc<Core>, ticket: u64) {
    let about = service::about(&core);
    let others = Vec::from_iter(about.members.iter().filter(|(id, _)| *id != about.node));
    let targets = others.iter().map(|(id, member)| core.target(*id, member));
    let responses = core.network.ask_all::<ReportStatus>(Vec::from_iter(targets), &(), CALL_TIMEOUT).await;
    let reports = others.iter().zip(responses).map(|((_, member), response)| describe(&member.name, response));
    let reports = Vec::from_iter(reports).join(" ");
    core.answer(ticket, Ok(format!("[{reports}]").into()));
}

fn describe(name: &str, response: Result<MemberReport, Failure>) -> String {
    let edn = Edn::map().text("name", name);
    match response {
        // Quoted, so that one member's malformed status cannot corrupt the others'.
        Ok(MemberReport { url, status }) => {
            edn.raw("reachable", true).text_or_nil("url", url.as_deref()).text("status", &status).end()
        }
        Err(_) => edn.raw("reachable", false).end(),
    }
}
