//! Reloads the certificates while the transport listens.

use std::sync::Arc;

use quorate_base::error::Failure;
use quorate_base::runtime::panics::task_failure;
use tokio::time::{MissedTickBehavior, interval};

use super::Tls;
use super::material::{Material, Texts};

/// Results of the last checks.
#[derive(Default)]
struct Seen {
    /// The unusable files of the last check: their texts, if readable, and the reason.
    unusable: Option<(Option<Texts>, Failure)>,
    /// Whether it was reported.
    told: bool,
    /// Whether a report, of this or an earlier problem, is still active.
    standing: bool,
}

/// Runs until dropped.
pub(super) async fn keep_looking(tls: Tls) {
    let mut look = interval(tls.0.look_every);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut seen = Seen::default();
    loop {
        look.tick().await;
        let checked = tls.clone();
        match tokio::task::spawn_blocking(move || find(&checked)).await {
            Ok(found) => seen.digest(&tls, found),
            // Only a panic, or the end of the runtime.
            Err(error) => tracing::error!("Checking the :tls files for changes failed: {}.", task_failure(error)),
        }
    }
}

/// The new configuration; `Ok(None)` when nothing changed. On failure the texts, `None` when they cannot be read, and
/// the reason.
type Found = Result<Option<Material>, (Option<Texts>, Failure)>;

fn find(tls: &Tls) -> Found {
    let files = &tls.0.files;
    let current = tls.material();
    let texts = Texts::read(files).map_err(|failure| (None, failure))?;
    if texts == current.texts {
        return Ok(None);
    }
    let built = Material::build(texts.clone(), files);
    let checked = built.and_then(|new| {
        new.check_replaces(&current, files)?;
        tls.0.host.get().map_or(Ok(()), |host| new.check_host(&current, host, files))?;
        Ok(Some(new))
    });
    checked.map_err(|failure| (Some(texts), failure))
}

impl Seen {
    fn digest(&mut self, tls: &Tls, found: Found) {
        match found {
            Ok(changed) => {
                if let Some(material) = changed {
                    if tls.0.mutual {
                        material.warn_if_distrusted(&tls.0.files);
                    }
                    *tls.0.current.write() = Arc::new(material);
                    tracing::info!("The :tls certificates were reloaded; new connections use them.");
                }
                if std::mem::take(self).standing {
                    (tls.0.report)(None);
                }
            }
            Err(unusable) if self.unusable.as_ref() == Some(&unusable) => {
                if !self.told {
                    (self.told, self.standing) = (true, true);
                    let message = format!("{} The former certificates stay in use.", unusable.1.message);
                    tracing::warn!("{message}");
                    (tls.0.report)(Some(Failure::new(unusable.1.code, message)));
                }
            }
            // The next file may still be being written; the next check will tell. An earlier report stays active.
            Err(unusable) => {
                self.unusable = Some(unusable);
                self.told = false;
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;
    use crate::transport::tests::tls::World;

    /// Files are replaced one by one, so there may be a look at a half-way state between what was reported and what is right.
    /// A report that was not withdrawn then stayed for ever.
    #[test]
    fn a_report_is_withdrawn_whatever_was_seen_in_between() {
        let world = World::new();
        let reports = Arc::new(Mutex::new(Vec::new()));
        let told = reports.clone();
        let tls = Tls::new(world.member("a"), Box::new(move |report| told.lock().push(report.is_some()))).unwrap();
        let unusable = |why: &str| Err((None, Failure::invalid(why)));
        let mut seen = Seen::default();
        for found in [unusable("one"), unusable("one"), unusable("one"), unusable("two"), Ok(None), Ok(None)] {
            seen.digest(&tls, found);
        }
        assert_eq!(*reports.lock(), [true, false]);
        for found in [unusable("half-way"), Ok(None), unusable("half-way"), unusable("other"), Ok(None)] {
            seen.digest(&tls, found);
        }
        assert_eq!(reports.lock().len(), 2, "what passes is not reported");
    }
}
