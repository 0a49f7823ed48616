//! Transcripts of one partition (`tests/transcripts/partition`) and of a fetcher (`tests/transcripts/fetcher`), readers
//! beside a writer, and three replicas that copy from one another.

mod copies;
mod damage;
mod deletion;
mod durable;
mod fetching;
mod machine;
mod marker_attempts;
mod publication;
mod purges;
mod rejected;
mod replicas;
mod stable;
mod tiered;

#[test]
fn transcripts() {
    milena_testkit::check_each("partition", || {
        let mut machine = machine::Machine::new();
        move |line: &str| machine.run(line)
    });
    milena_testkit::check_each("fetcher", || {
        let mut machine = fetching::Machine::new();
        move |line: &str| machine.run(line)
    });
}
