//! `milena-sim` runs seeds, prints a run's transcript, and shrinks a failing plan. `cargo xtask sim` builds and starts
//! it.
#![forbid(unsafe_code)]

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use milena_base::Plant;
use milena_sim::branches::unreached;
use milena_sim::plan::{Plan, SECOND, Scene};
use milena_sim::plants::list::plant_named;
use milena_sim::repair_comparison::Outcomes;
use milena_sim::shrink::shrink;
use milena_sim::world::Stats;
use milena_sim::{Outcome, Transcript, parallel, plants, run};

const HELP: &str = "\
milena-sim --seed N            one seed, with its transcript
milena-sim --seeds A..B        many, a line for each that fails; at the end the rare branches that none took
milena-sim --minutes M         as many as fit into that time from the first on, and 100 in any case
  --tiered                     only those with tiered storage
  --backups                    the plans with backups, restores and quorum recoveries instead of the others
  --mirrors                    the plans with mirrors instead of the others
  --disks                      only the scenes in which a disk hangs, fails, is damaged or is replaced
  --sick                       only the plans with sick brokers
  --compare                    the plans that compare demotion with broker.demotion.mode=off
  --scene NAME                 the plans of one named scene
  --twice K                    the first K of them twice, whatever the time limit: same digests
  --fail-fast                  begins no further seed after one has failed
  --jobs N                     at a time (2)
  --shrink                     a failing seed is made smaller, and the smaller one's transcript printed
  --plant NAME                 with a known bug of Kafka in it, as KIP-101
milena-sim --plants all|NAMES  runs the entries of plants.txt, or those of these names (KIP-101,KIP-279), with and
                               without their known bugs
  --update                     searches for the seeds that have shifted, and rewrites plants.txt
";

/// The maximum number of runs for shrinking a failing plan.
const SHRINK_RUNS_MAX: u32 = 200;
/// The minimum number of seeds in a time-limited run, however slow the machine is.
const SEEDS_MIN: u64 = 100;

#[derive(Default)]
struct Options {
    seed: Option<u64>,
    seeds: Option<Range<u64>>,
    twice: u64,
    jobs: usize,
    shrink: bool,
    fails_fast: bool,
    is_tiered_only: bool,
    /// Replaces [`Plan::of_seed`].
    generator: Option<fn(u64) -> Plan>,
    scene: Option<Scene>,
    plant: Option<Plant>,
    plants: Vec<Plant>,
    update: bool,
    minutes: Option<u64>,
}

impl Options {
    fn plan(&self, seed: u64) -> Plan {
        let plan = match self.scene {
            Some(scene) => scene.plan(seed),
            None => self.generator.unwrap_or(Plan::of_seed)(seed),
        };
        Plan {
            plant: self.plant,
            ..plan
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let time = Duration::from_secs(60 * self.minutes?);
        Some(Instant::now() + time)
    }

    /// The seeds to run, each after its position. The time limit applies only once the required number has started.
    fn selected(&self, seeds: Range<u64>) -> impl Iterator<Item = (u64, u64)> {
        let deadline = self.deadline();
        let has_time = move || deadline.is_none_or(|at| Instant::now() < at);
        let required = SEEDS_MIN.max(self.twice);
        let is_selected =
            |seed: &u64| !self.is_tiered_only || self.plan(*seed).shape.tiered.is_some();
        let numbered = (0..).zip(seeds.filter(is_selected));
        numbered.take_while(move |(position, _)| *position < required || has_time())
    }

    /// Rejects options that would be ignored, because the run would pass without the requested check.
    fn validate(&self) -> Result<(), &'static str> {
        let has_plants = !self.plants.is_empty();
        let has_series = self.seeds.is_some() || self.minutes.is_some() && !has_plants;
        let has_other_plans = self.scene.is_some() || self.generator.is_some();
        let has_series_option = self.twice > 0 || self.minutes.is_some();
        if self.seed.is_some() && has_series {
            Err("--seed excludes --seeds and --minutes")
        } else if has_series_option && !has_series {
            Err("--twice and --minutes apply only to a series of seeds")
        } else if has_plants && has_other_plans && !has_series && self.seed.is_none() {
            Err("--plants takes its scenes from plants.txt; use --plant with another scene")
        } else if self.update && !has_plants {
            Err("--update needs --plants")
        } else if self.scene.is_some() && self.generator.is_some() {
            Err("--scene excludes the other kinds of plans")
        } else if self.is_tiered_only && has_other_plans && self.seeds.is_none() && has_series {
            Err("--tiered needs --seeds with these plans, which may never have tiered storage")
        } else {
            Ok(())
        }
    }
}

fn main() -> ExitCode {
    if std::env::args().any(|argument| argument == "--help") {
        print!("{HELP}");
        return ExitCode::SUCCESS;
    }
    let options = match options(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(reason) => {
            eprintln!("{reason}\n{HELP}");
            return ExitCode::from(2);
        }
    };
    let passed = match (options.seed, options.seeds.clone()) {
        (Some(seed), _) => run_one(seed, &options),
        (None, Some(seeds)) => run_many(seeds, &options),
        (None, None) if !options.plants.is_empty() => true,
        (None, None) if options.minutes.is_some() => run_many(1..u64::MAX, &options),
        (None, None) => {
            eprint!("{HELP}");
            return ExitCode::from(2);
        }
    };
    let passed = (options.plants.is_empty() || check_plants(&options)) && passed;
    if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn options(mut arguments: impl Iterator<Item = String>) -> Result<Options, String> {
    let mut options = Options {
        jobs: 2,
        ..Options::default()
    };
    while let Some(argument) = arguments.next() {
        let mut number = || {
            let value = arguments
                .next()
                .ok_or(format!("{argument} needs a value"))?;
            let invalid = |_| format!("{argument} needs a whole number, not {value}");
            Ok::<_, String>((value.parse::<u64>().map_err(invalid), value))
        };
        match argument.as_str() {
            "--seed" => options.seed = Some(number()?.0?),
            "--twice" => options.twice = number()?.0?,
            "--jobs" => options.jobs = number()?.0? as usize,
            "--tiered" => options.is_tiered_only = true,
            "--backups" => options.generator = Some(Plan::with_backups),
            "--mirrors" => options.generator = Some(Plan::with_mirrors),
            "--disks" => options.generator = Some(Plan::with_disks),
            "--sick" => options.generator = Some(Plan::with_sickness),
            "--compare" => options.generator = Some(Plan::with_comparison),
            "--scene" => options.scene = Some(Scene::named(&number()?.1)?),
            "--fail-fast" => options.fails_fast = true,
            "--update" => options.update = true,
            "--shrink" => options.shrink = true,
            "--plants" => options.plants.extend(plants_of(&number()?.1)?),
            "--plant" => options.plant = Some(plant_named(&number()?.1)?),
            "--minutes" => options.minutes = Some(number()?.0?),
            "--seeds" => options.seeds = Some(range(&number()?.1)?),
            other => return Err(format!("{other} is not known")),
        }
    }
    options.validate()?;
    Ok(options)
}

fn plants_of(selection: &str) -> Result<Vec<Plant>, String> {
    match selection {
        "all" => Ok(Plant::ALL.to_vec()),
        names => names.split(',').map(plant_named).collect(),
    }
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let invalid = || format!("{text}: seeds are given as A..B");
    let (from, to) = text.split_once("..").ok_or_else(invalid)?;
    let number = |text: &str| text.parse::<u64>().map_err(|_| invalid());
    Ok(number(from)?..number(to)?)
}

fn run_one(seed: u64, options: &Options) -> bool {
    let plan = options.plan(seed);
    let outcome = run(&plan, Transcript::printed());
    println!("{}", summary(seed, &outcome));
    if options.shrink {
        shrink_and_print(&plan, &outcome);
    }
    outcome.failure.is_none()
}

/// A one-line summary of a run.
fn summary(seed: u64, outcome: &Outcome) -> String {
    let seconds = outcome.ended_at / SECOND;
    match &outcome.failure {
        None => format!("seed {seed}: {:016x} after {seconds} s", outcome.digest),
        Some(failure) => {
            let broken = &failure.violation;
            format!(
                "seed {seed}: {} after {seconds} s: {}",
                broken.invariant, broken.details
            )
        }
    }
}

fn shrink_and_print(plan: &Plan, outcome: &Outcome) {
    let Some(failure) = &outcome.failure else {
        return;
    };
    let (small, runs) = shrink(plan, failure.violation.invariant, SHRINK_RUNS_MAX);
    println!(
        "\nmade smaller in {runs} runs, from {} faults to {}:",
        plan.faults.len(),
        small.faults.len()
    );
    for fault in &small.faults {
        println!("  at {} ms: {fault}", fault.at / (SECOND / 1000));
    }
    println!("  {:?}, {} batches", small.shape, small.batches);
    run(&small, Transcript::printed());
}

/// Names the seed if the simulator itself panics, which leaves no summary.
struct RunningSeed(u64);

impl Drop for RunningSeed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("seed {}: the simulator panicked", self.0);
        }
    }
}

fn run_many(seeds: Range<u64>, options: &Options) -> bool {
    let started_at = Instant::now();
    let is_stopped = AtomicBool::new(false);
    let run_seed = |(position, seed)| {
        let plan = Plan {
            digests_effects: position < options.twice,
            ..options.plan(seed)
        };
        let _running = RunningSeed(seed);
        let outcome = run(&plan, Transcript::default());
        is_stopped.fetch_or(
            options.fails_fast && outcome.failure.is_some(),
            Ordering::Relaxed,
        );
        let again = (position < options.twice).then(|| run(&plan, Transcript::recorded()));
        (seed, outcome, again)
    };
    let mut totals = Totals::default();
    let selected = options
        .selected(seeds)
        .take_while(|_| !is_stopped.load(Ordering::Relaxed));
    parallel::for_each(
        selected,
        options.jobs,
        run_seed,
        |(seed, outcome, again)| {
            totals.add(seed, &outcome, again.as_ref());
        },
    );
    if totals.runs == 0 {
        eprintln!("no seed was run");
        return false;
    }
    totals.print(started_at.elapsed().as_secs());
    if let (Some(seed), true) = (totals.failed.iter().min(), options.shrink) {
        let plan = options.plan(*seed);
        let outcome = run(&plan, Transcript::default());
        shrink_and_print(&plan, &outcome);
    }
    if totals.twice < options.twice {
        eprintln!(
            "only {} of {} seeds were run twice",
            totals.twice, options.twice
        );
        return false;
    }
    totals.failed.is_empty()
}

fn check_plants(options: &Options) -> bool {
    let checked = plants::check(&options.plants, options.update, options.jobs);
    checked.inspect_err(|reason| eprintln!("{reason}")).is_ok()
}

#[derive(Default)]
struct Totals {
    runs: u64,
    twice: u64,
    faults: u64,
    acked: u64,
    events: u64,
    damage: DamageTotals,
    failed: Vec<u64>,
    reached: BTreeSet<&'static str>,
}

impl Totals {
    fn add(&mut self, seed: u64, outcome: &Outcome, again: Option<&Outcome>) {
        self.runs += 1;
        self.faults += outcome.stats.faults;
        self.acked += outcome.stats.acked;
        self.events += outcome.stats.events;
        self.damage.add(&outcome.stats);
        self.reached.extend(&outcome.reached);
        if outcome.failure.is_some() {
            println!("{}", summary(seed, outcome));
            self.failed.push(seed);
        }
        if outcome.stats.outcomes.by_chance.worse > 0 {
            println!(
                "seed {seed}: a damaged partition fared worse with the repair, possibly by chance"
            );
        }
        if let Some(again) = again {
            self.twice += 1;
            if again.digest != outcome.digest {
                println!(
                    "seed {seed}: {:016x}, then {:016x}",
                    outcome.digest, again.digest
                );
                self.failed.push(seed);
            }
        }
    }

    fn print(&self, seconds: u64) {
        println!(
            "{} seeds ({} twice), {} faults, {} records acked, {} events in {seconds} s: {} failed",
            self.runs,
            self.twice,
            self.faults,
            self.acked,
            self.events,
            self.failed.len()
        );
        self.damage.print();
        match unreached(&self.reached) {
            Ok(branches) if branches.is_empty() => {}
            Ok(branches) => println!("no seed reached:\n  {}", branches.join("\n  ")),
            Err(reason) => {
                println!("the source can't be read, which names the rare branches: {reason}")
            }
        }
    }
}

#[derive(Default)]
struct DamageTotals {
    damaged: u64,
    repaired: u64,
    unrepaired: u64,
    outcomes: Outcomes,
}

impl DamageTotals {
    fn add(&mut self, stats: &Stats) {
        self.damaged += stats.damaged_segments;
        self.repaired += stats.repaired_segments;
        self.unrepaired += stats.unrepaired_segments;
        self.outcomes.strict += stats.outcomes.strict;
        self.outcomes.by_chance += stats.outcomes.by_chance;
        self.outcomes.controls += stats.outcomes.controls;
    }

    fn print(&self) {
        if self.damaged == 0 {
            return;
        }
        println!(
            "{} segments were damaged: {} were repaired in place, {} stayed, and the others were deleted or replaced",
            self.damaged, self.repaired, self.unrepaired
        );
        let tallies = [
            (
                "damaged partitions that may not fare worse",
                self.outcomes.strict,
            ),
            (
                "damaged partitions whose fate depends on chance",
                self.outcomes.by_chance,
            ),
            (
                "undamaged partitions whose fate depends on chance",
                self.outcomes.controls,
            ),
        ];
        for (kind, tally) in tallies.into_iter().filter(|(_, it)| it.partitions > 0) {
            println!(
                "{} {kind}: with the repair, {} fared better and {} worse",
                tally.partitions, tally.better, tally.worse
            );
        }
    }
}
