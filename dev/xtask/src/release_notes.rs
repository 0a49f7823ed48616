//! `cargo xtask release-notes`: prints the current version's section of the changelog.

use milena_xtask::files;
use milena_xtask::release::version;

const CHANGELOG: &str = "CHANGELOG.md";

pub fn run(arguments: &[String]) -> Result<(), String> {
    let [sources_url] = arguments else {
        return Err("release-notes needs the URL of the release's source tree".into());
    };
    let changelog = files::read(CHANGELOG)?;
    let notes = section(&changelog, &version()?)?;
    println!("{}", with_absolute_links(notes, sources_url));
    Ok(())
}

fn section<'a>(changelog: &'a str, version: &str) -> Result<&'a str, String> {
    let heading = format!("{version}\n");
    let mut sections = changelog.split("\n## ");
    let body = sections.find_map(|section| section.strip_prefix(&heading));
    body.map(str::trim)
        .filter(|body| !body.is_empty())
        .ok_or_else(|| format!("{CHANGELOG} has no text under the heading {version}"))
}

/// The notes are shown outside the source tree, to which the changelog's links are relative.
fn with_absolute_links(notes: &str, sources_url: &str) -> String {
    let sources_url = sources_url.trim_end_matches('/');
    let mut parts = notes.split("](");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let base = if part.starts_with("http://") || part.starts_with("https://") {
            String::new()
        } else if part.starts_with('#') {
            format!("{sources_url}/{CHANGELOG}")
        } else {
            format!("{sources_url}/")
        };
        text.push_str(&format!("]({base}{part}"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notes_are_only_the_section_of_their_version() {
        let changelog =
            "# Log\n\n## 1.0.11\n\n## 1.0.10\n\nA\n\n## 1.0.1\n\nB\n\n### C\n\n## 1.0.0\n\nD\n";
        assert_eq!(section(changelog, "1.0.1"), Ok("B\n\n### C"));
        assert_eq!(section(changelog, "1.0.0"), Ok("D"));
        assert!(section(changelog, "1.0.11").is_err());
        assert!(section(changelog, "1.0").is_err());
    }

    #[test]
    fn only_relative_links_change() {
        assert_eq!(
            with_absolute_links("[a](docs/a.md#x), [b](#b) and [c](https://c)", "URL/"),
            "[a](URL/docs/a.md#x), [b](URL/CHANGELOG.md#b) and [c](https://c)"
        );
    }

    #[test]
    fn the_current_version_has_notes() {
        let changelog = files::read(CHANGELOG).unwrap();
        assert_eq!(section(&changelog, &version().unwrap()).err(), None);
    }
}
