//! Makes a form take effect once, although a double click or a reload sends it again.
//!
//! Each form that a page shows has a number. A submission is that number together with the form's path and fields, so a
//! form that was edited after going back is a new one. Its repetition waits for the first, and receives the same result.
//! The numbers belong to a session, and another node or a restarted one rejects the forms of that session altogether.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use milena_web::Pairs;
use tokio::sync::Mutex;

use crate::page::PageResponse;
use crate::page_error::PageError;

pub const FORM_NUMBER_FIELD: &str = "form-number";
/// The number of results that a session keeps, and the length of each.
const SUBMISSIONS_MAX: usize = 100;
const RESULT_CHARS_MAX: usize = 500;

enum Outcome {
    Done {
        notice: String,
        path: String,
    },
    /// The request failed, but the cluster may have executed it.
    Unknown(String),
}

/// One submission, which its repetitions share.
#[derive(Default)]
pub struct Submission(Mutex<Option<Outcome>>);

impl Submission {
    /// Runs `apply`, unless an earlier call has, or may have, changed something.
    pub async fn once(
        &self,
        apply: impl Future<Output = Result<PageResponse, PageError>>,
    ) -> Result<PageResponse, PageError> {
        let mut outcome = self.0.lock().await;
        match &*outcome {
            Some(Outcome::Done { notice, path }) => Ok(PageResponse::Done {
                notice: format!("{notice} The form was sent again, which changed nothing."),
                path: path.clone(),
            }),
            Some(Outcome::Unknown(reason)) => Err(PageError::new(
                409,
                format!(
                    "This form was already sent, and may have taken effect. Check that before you send it again. The error was: {reason}"
                ),
            )),
            None => {
                let result = apply.await;
                let shorten = |text: &str| text.chars().take(RESULT_CHARS_MAX).collect();
                *outcome = match &result {
                    Ok(PageResponse::Done { notice, path }) => Some(Outcome::Done {
                        notice: shorten(notice),
                        path: path.clone(),
                    }),
                    Err(error) if error.status >= 500 => {
                        Some(Outcome::Unknown(shorten(&error.message)))
                    }
                    _ => None,
                };
                result
            }
        }
    }

    fn has_outcome(&self) -> bool {
        self.0.try_lock().is_ok_and(|outcome| outcome.is_some())
    }
}

/// The forms of one session.
#[derive(Default)]
pub struct Submissions {
    last_number: u64,
    /// A form up to this number may have been sent, although its result is no longer kept.
    forgotten_number_max: u64,
    /// Each has its form's number and a hash of its contents.
    latest: VecDeque<((u64, u64), Arc<Submission>)>,
}

impl Submissions {
    pub fn next_form_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Finds or adds the submission of a form. A script's request has no number, and is executed each time.
    pub fn find(&mut self, path: &str, form: &Pairs) -> Result<Arc<Submission>, PageError> {
        let Some(number) = form.get(FORM_NUMBER_FIELD).and_then(|it| it.parse().ok()) else {
            return Ok(Arc::default());
        };
        let mut hasher = DefaultHasher::new();
        (path, &form.0).hash(&mut hasher);
        let key = (number, hasher.finish());
        self.latest
            .retain(|(_, it)| Arc::strong_count(it) > 1 || it.has_outcome());
        if let Some((_, known)) = self.latest.iter().find(|(other, _)| *other == key) {
            return Ok(known.clone());
        }
        if number <= self.forgotten_number_max {
            return Err(PageError::new(
                409,
                "This form is too old to tell whether it was already sent. Check that, and send it again if it was not.",
            ));
        }

        if self.latest.len() >= SUBMISSIONS_MAX
            && let Some(((oldest, _), _)) = self.latest.pop_front()
        {
            self.forgotten_number_max = self.forgotten_number_max.max(oldest.min(self.last_number));
        }
        let submission = Arc::<Submission>::default();
        self.latest.push_back((key, submission.clone()));
        Ok(submission)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the status of a form whose page fails with 502, as after a timeout.
    fn send(all: &mut Submissions, number: u64) -> Option<u16> {
        let form = Pairs(vec![(FORM_NUMBER_FIELD.into(), number.to_string())]);
        let apply = async { Err(PageError::new(502, "timeout")) };
        let result = all
            .find("/", &form)
            .and_then(|it| milena_client::run(it.once(apply)));
        result.err().map(|error| error.status)
    }

    #[test]
    fn a_form_is_not_applied_again_after_a_timeout_or_after_its_result_was_dropped() {
        let mut all = Submissions::default();
        for _ in 0..=SUBMISSIONS_MAX {
            let number = all.next_form_number();
            assert_eq!(
                [send(&mut all, number), send(&mut all, number)],
                [Some(502), Some(409)]
            );
        }
        assert_eq!(all.latest.len(), SUBMISSIONS_MAX);
        assert_eq!(send(&mut all, 1), Some(409));
    }
}
