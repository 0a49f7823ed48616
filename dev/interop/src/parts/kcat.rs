//! Produces and consumes with `kcat` (librdkafka) against Milena, using all of its codecs and queries.

use std::io::Write;
use std::process::{Command, Stdio};

use super::node_dir::NodeDir;
use super::server::{End, Vendor};

const LINES: usize = 100;
/// The timeout for one run, in seconds.
const TIMEOUT_SECONDS: &str = "30";

pub fn run() -> Result<(), String> {
    let version = Command::new("kcat").arg("-V").output();
    let version =
        version.map_err(|e| format!("kcat is missing ({e}); it is Debian's package kcat"))?;
    let version = String::from_utf8_lossy(&version.stdout)
        .lines()
        .find(|line| line.starts_with("Version"))
        .unwrap_or_default()
        .trim()
        .to_owned();
    let node_dir = NodeDir::standalone()?;
    let server = node_dir.format_and_start(Vendor::Milena)?;
    let mut kcat = Kcat {
        bootstrap: node_dir.bootstrap(),
        runs: 0,
    };
    let checked = kcat.check();
    checked.map_err(|reason| format!("{reason}\n-- the broker said:\n{}", server.log_tail()))?;
    server.end(End::Clean)?;
    println!("  {version}: {} runs as expected", kcat.runs);
    Ok(())
}

struct Kcat {
    bootstrap: String,
    runs: usize,
}

impl Kcat {
    fn check(&mut self) -> Result<(), String> {
        let lines: Vec<String> = (1..=LINES).map(|n| n.to_string()).collect();
        let input = lines.join("\n") + "\n";
        let metadata = self.run(&["-L"], "")?;
        if !metadata.contains(&format!("broker 1 at {}", self.bootstrap)) {
            return Err(format!("kcat does not list the broker:\n{metadata}"));
        }
        for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
            let topic = format!("codec-{codec}");
            self.run(&["-P", "-t", &topic, "-p", "0", "-z", codec], &input)?;
            let read = self.run(
                &["-C", "-t", &topic, "-p", "0", "-o", "beginning", "-e", "-q"],
                "",
            )?;
            if read != input {
                return Err(format!(
                    "kcat read other lines of {topic} than it wrote:\n{read}"
                ));
            }
        }
        self.headers_and_offsets()?;
        self.idempotent_and_group(&input)
    }

    fn headers_and_offsets(&mut self) -> Result<(), String> {
        let produce = [
            "-P", "-t", "keys", "-K:", "-H", "a=1", "-H", "b=2", "-p", "0",
        ];
        self.run(&produce, "k1:v1\nk2:v2\n")?;
        let format = [
            "-C",
            "-t",
            "keys",
            "-p",
            "0",
            "-e",
            "-q",
            "-f",
            "%k %s %h %p %o\\n",
            "-o",
        ];
        let from = |at: &'static str| [&format[..], &[at]].concat();
        self.expect_output(
            "k1 v1 a=1,b=2 0 0\nk2 v2 a=1,b=2 0 1\n",
            &from("beginning"),
            "",
        )?;
        self.expect_output("k2 v2 a=1,b=2 0 1\n", &from("-1"), "")?;
        self.expect_output("k2 v2 a=1,b=2 0 1\n", &from("1"), "")?;
        for (at, offset) in [("-1", "2"), ("-2", "0"), ("1", "0")] {
            self.expect_output(
                &format!("keys [0] offset {offset}\n"),
                &["-Q", "-t", &format!("keys:0:{at}")],
                "",
            )?;
        }
        Ok(())
    }

    fn idempotent_and_group(&mut self, input: &str) -> Result<(), String> {
        self.run(
            &[
                "-P",
                "-t",
                "safe",
                "-p",
                "0",
                "-X",
                "enable.idempotence=true",
            ],
            input,
        )?;
        let committed = ["-X", "isolation.level=read_committed"];
        let read = [
            &["-C", "-t", "safe", "-p", "0", "-o", "beginning", "-e", "-q"],
            &committed[..],
        ]
        .concat();
        let earliest = [
            "-G",
            "group",
            "-e",
            "-q",
            "-X",
            "auto.offset.reset=earliest",
            "safe",
        ];
        for args in [&read[..], &earliest] {
            let output = self.run(args, "")?;
            if output != input {
                return Err(format!(
                    "kcat {args:?} read other lines than were written:\n{output}"
                ));
            }
        }
        match self.run(&earliest, "")?.as_str() {
            "" => Ok(()),
            again => Err(format!("the group reads what it has committed: {again}")),
        }
    }

    fn expect_output(&mut self, expected: &str, args: &[&str], input: &str) -> Result<(), String> {
        let output = self.run(args, input)?;
        if output == expected {
            Ok(())
        } else {
            Err(format!(
                "kcat {args:?} does not say {expected:?} but:\n{output}"
            ))
        }
    }

    fn run(&mut self, args: &[&str], input: &str) -> Result<String, String> {
        self.runs += 1;
        let mut command = Command::new("timeout");
        command
            .args(["-k", "5", TIMEOUT_SECONDS, "kcat", "-b", &self.bootstrap])
            .args(args);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|e| format!("timeout: {e}"))?;
        let mut pipe = child.stdin.take().ok_or("no pipe")?;
        // kcat may exit without reading all input. Its exit status then reports the error.
        let _ = pipe.write_all(input.as_bytes());
        drop(pipe);
        let output = child.wait_with_output().map_err(|e| e.to_string())?;
        let err = String::from_utf8_lossy(&output.stderr);
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(format!("kcat {args:?}: {}: {err}", output.status))
        }
    }
}
