//! Queries upstream servers in order. A slow server may still answer after the next has been queried.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

/// The response codes SERVFAIL and REFUSED, after which the next server is tried. The C library and dockerd do the
/// same.
const FAILURES: [u8; 2] = [2, 5];

/// Returns the first successful answer among `exchanges`. The next exchange starts when an earlier one fails, or when
/// `head_start` has elapsed. Each exchange must enforce its own deadline.
pub(super) async fn first_answer<F>(exchanges: Vec<F>, head_start: Duration) -> Option<Vec<u8>>
where
    F: Future<Output = Option<Vec<u8>>> + Send + 'static,
{
    let mut waiting = exchanges.into_iter();
    let mut running = JoinSet::new();
    let mut failure = None;
    loop {
        if let Some(exchange) = waiting.next() {
            running.spawn(exchange);
        }
        match timeout(head_start, running.join_next()).await {
            Ok(None) => return failure,
            Ok(Some(Ok(Some(answer)))) if is_failure(&answer) => failure = Some(answer),
            Ok(Some(Ok(Some(answer)))) => return Some(answer),
            Ok(Some(_)) | Err(_) => {}
        }
    }
}

fn is_failure(answer: &[u8]) -> bool {
    answer.get(3).is_none_or(|flags| FAILURES.contains(&(flags & 0xf)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    /// Runs `first_answer` on simulated servers, and returns the response code of the answer that it picks. Each server
    /// is a pair of its delay in milliseconds and its response code, which is `None` if the server fails without
    /// answering.
    async fn code(servers: &[(u64, Option<u8>)], head_start: u64) -> Option<u8> {
        let exchange = |(delay, code): (u64, Option<u8>)| async move {
            tokio::time::sleep(Duration::from_millis(delay)).await;
            Some(vec![0, 0, 0x80, code?])
        };
        let answer =
            first_answer(servers.iter().copied().map(exchange).collect(), Duration::from_millis(head_start));
        Some(timeout(Duration::from_secs(20), answer).await.unwrap()?[3])
    }

    #[tokio::test]
    async fn silence_and_failure_lead_to_the_next_server_but_a_missing_name_does_not() {
        assert_eq!(code(&[(HOUR, None), (0, Some(0))], 1).await, Some(0));
        assert_eq!(code(&[(20, Some(0)), (HOUR, None)], 1).await, Some(0));
        assert_eq!(code(&[(0, None), (0, Some(5)), (0, Some(3)), (0, Some(0))], HOUR).await, Some(3));
        assert_eq!(code(&[(0, Some(2)), (0, None)], HOUR).await, Some(2));
        assert_eq!(code(&[(0, None)], HOUR).await, None);
    }
}
