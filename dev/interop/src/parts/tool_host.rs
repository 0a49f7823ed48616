//! Apache Kafka's tools of one release in one JVM, one invocation after the other: `dev/interop/java/Tools.java`.

use std::collections::BTreeMap;
use std::io::{BufReader, Read, Write};
use std::process::{Child, ChildStdin, ChildStdout};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use super::java;

/// The timeout for a tool, in milliseconds. On timeout, the whole process exits.
const TOOL_MS_MAX: u32 = 90_000;
/// The exit status of a tool that timed out.
const TIMED_OUT: i32 = 124;
/// A fallback in case the process fails to enforce that timeout itself.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(TOOL_MS_MAX as u64 + 30_000);

/// A tool's exit status and output.
#[derive(Debug)]
pub struct ToolOutput {
    pub status: i32,
    pub out: String,
    pub err: String,
}

/// A JVM with one release's tools. Dropping it stops the JVM.
pub struct ToolHost {
    version: &'static str,
    child: Child,
    pipe: ChildStdin,
    outputs: Receiver<ToolOutput>,
    mains: BTreeMap<String, String>,
    pub invocations: u32,
}

impl ToolHost {
    pub fn start(version: &'static str) -> Result<ToolHost, String> {
        ToolHost::start_with(version, "")
    }

    /// Starts the JVM with options in the format of `KAFKA_OPTS`.
    pub fn start_with(version: &'static str, options: &str) -> Result<ToolHost, String> {
        let mut child = java::start_piped_with("Tools", version, &[], options)?;
        let pipe = child.stdin.take().ok_or("no pipe to java")?;
        let stdout = child.stdout.take().ok_or("no pipe from java")?;
        let (sender, outputs) = channel();
        std::thread::spawn(move || {
            let mut stdout = BufReader::new(stdout);
            while let Ok(output) = read_output(&mut stdout) {
                if sender.send(output).is_err() {
                    return;
                }
            }
        });
        Ok(ToolHost {
            version,
            child,
            pipe,
            outputs,
            mains: BTreeMap::new(),
            invocations: 0,
        })
    }

    /// Runs a tool by its script's name, with or without `.sh`.
    pub fn run(&mut self, tool: &str, args: &[&str], input: &str) -> Result<ToolOutput, String> {
        let main = self.main_class(tool)?;
        let sent = self.send(&main, args, input);
        sent.map_err(|e| format!("{tool} {}: no JVM to run it: {e}", self.version))?;
        self.invocations += 1;
        let output = self.outputs.recv_timeout(RESPONSE_TIMEOUT);
        let output = output.map_err(|e| format!("{tool} {} {args:?}: {e}", self.version))?;
        match output.status {
            TIMED_OUT => Err(format!(
                "{tool} {} {args:?} does not end:\n{}{}",
                self.version, output.out, output.err
            )),
            _ => Ok(output),
        }
    }

    /// Like [`ToolHost::run`], but requires success and returns the output.
    pub fn ok(&mut self, tool: &str, args: &[&str], input: &str) -> Result<ToolOutput, String> {
        let output = self.run(tool, args, input)?;
        match output.status {
            0 => Ok(output),
            status => Err(format!(
                "{tool} {} {args:?}: status {status}\n{}{}",
                self.version, output.out, output.err
            )),
        }
    }

    fn main_class(&mut self, tool: &str) -> Result<String, String> {
        if let Some(main) = self.mains.get(tool) {
            return Ok(main.clone());
        }
        let main = java::script(&[self.version, "main", tool])?;
        let main = main.trim().to_owned();
        self.mains.insert(tool.to_owned(), main.clone());
        Ok(main)
    }

    fn send(&mut self, main: &str, args: &[&str], input: &str) -> std::io::Result<()> {
        let mut bytes = TOOL_MS_MAX.to_be_bytes().to_vec();
        let text = |text: &str, bytes: &mut Vec<u8>| {
            bytes.extend((text.len() as u32).to_be_bytes());
            bytes.extend(text.as_bytes());
        };
        text(main, &mut bytes);
        bytes.extend((args.len() as u32).to_be_bytes());
        for arg in args {
            text(arg, &mut bytes);
        }
        text(input, &mut bytes);
        self.pipe.write_all(&bytes)?;
        self.pipe.flush()
    }
}

impl Drop for ToolHost {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read_output(stdout: &mut BufReader<ChildStdout>) -> std::io::Result<ToolOutput> {
    let status = number(stdout)?;
    Ok(ToolOutput {
        status,
        out: text(stdout)?,
        err: text(stdout)?,
    })
}

fn number(stdout: &mut BufReader<ChildStdout>) -> std::io::Result<i32> {
    let mut bytes = [0; 4];
    stdout.read_exact(&mut bytes)?;
    Ok(i32::from_be_bytes(bytes))
}

fn text(stdout: &mut BufReader<ChildStdout>) -> std::io::Result<String> {
    let mut bytes = vec![0; number(stdout)?.max(0) as usize];
    stdout.read_exact(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
