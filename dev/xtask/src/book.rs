//! `cargo xtask book`: builds the manual with mdBook, and checks the links of the result.
//!
//! The pages link to files outside `docs/`, as suits plain files. The book is therefore built from a copy of the pages
//! and of every file that they link to, in the layout of the repository.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use milena_xtask::files::{self, TextFile};
use milena_xtask::release::{run_checked, target_dir};

const SUMMARY: &str = "docs/SUMMARY.md";
/// Other spellings of Kafka's tools. The manual writes `kafka-topics.sh`, as Kafka's documentation does.
const OTHER_SPELLINGS: [&str; 3] = ["milena kafka-", " bin/kafka-", "`bin/kafka-"];
/// These pages explain the other spellings.
const MAY_USE_OTHER_SPELLINGS: [&str; 2] = ["docs/reference/commands.md", "docs/installed.md"];

pub fn run(_: &[String]) -> Result<(), String> {
    let summary = files::read(SUMMARY)?;
    let chapters = markdown_links(&summary).map(|link| resolve(SUMMARY, link));
    let chapters: BTreeSet<String> = chapters.collect();
    let dir = target_dir().join("book");
    copy_sources(&summary, &chapters, &dir)?;
    run_checked(Command::new("mdbook").arg("build").arg(&dir))?;
    let mut problems = broken_links(&chapters, &dir.join("html"))?;
    let is_page = |file: &&TextFile| file.path.starts_with("docs/") && file.path.ends_with(".md");
    for page in files::all()?.iter().filter(is_page) {
        if page.path != SUMMARY && !chapters.contains(&page.path) {
            problems.push(format!("{}: {SUMMARY} does not list it", page.path));
        }
        problems.extend(misspelled_commands(page));
    }
    if !problems.is_empty() {
        return Err(format!("the manual has errors:\n{}", problems.join("\n")));
    }
    println!("book: {}", dir.join("html/index.html").display());
    Ok(())
}

fn copy_sources(summary: &str, chapters: &BTreeSet<String>, dir: &Path) -> Result<(), String> {
    let sources = dir.join("src");
    // The copy of a deleted file must not satisfy a link.
    let _ = fs::remove_dir_all(dir);
    let mut paths = chapters.clone();
    for chapter in chapters {
        let text = files::read(chapter)?;
        let linked = markdown_links(&text).map(|link| resolve(chapter, link));
        paths.extend(linked.filter(|path| files::root().join(path).is_file()));
    }
    let copy = || {
        for path in &paths {
            let copy = sources.join(path);
            fs::create_dir_all(copy.parent().unwrap_or(&sources))?;
            fs::copy(files::root().join(path), copy)?;
        }
        let summary = summary.replace("](", "](docs/").replace("](docs/../", "](");
        fs::write(sources.join("SUMMARY.md"), summary)?;
        fs::copy(files::root().join("docs/book.toml"), dir.join("book.toml"))
    };
    let describe = |error| format!("{}: {error}", dir.display());
    copy().map(drop).map_err(describe)
}

/// Follows each link and image of each chapter's HTML, including the fragment.
fn broken_links(chapters: &BTreeSet<String>, html: &Path) -> Result<Vec<String>, String> {
    let mut pages = BTreeMap::new();
    for chapter in chapters {
        let path = format!("{}.html", chapter.trim_end_matches(".md"));
        let text = fs::read_to_string(html.join(&path));
        let text = text.map_err(|error| format!("{path}: {error}"))?;
        pages.insert(path, text);
    }
    let exists = |path: &str| html.join(path).is_file();
    let broken = pages
        .keys()
        .flat_map(|path| broken_in(path, &pages, &exists));
    Ok(broken.collect())
}

fn broken_in(
    page: &str,
    pages: &BTreeMap<String, String>,
    exists: &dyn Fn(&str) -> bool,
) -> Vec<String> {
    let content = between(&pages[page], "<main>", "</main>").next();
    let Some(content) = content else {
        return vec![format!("{page}: its content was not found")];
    };
    let is_broken = |link: &&str| {
        let target = resolve(page, link);
        match (pages.get(&target), link.split_once('#')) {
            (Some(text), Some((_, id))) => !text.contains(&format!(" id=\"{id}\"")),
            (Some(_), None) => false,
            (None, _) => !exists(&target),
        }
    };
    let links = between(content, "<a href=\"", "\"").chain(between(content, " src=\"", "\""));
    let broken = links.filter(|link| !link.contains(':')).filter(is_broken);
    let describe = |link| format!("{page}: {link} is not in the book");
    broken.map(describe).collect()
}

fn misspelled_commands(page: &TextFile) -> Vec<String> {
    if MAY_USE_OTHER_SPELLINGS.contains(&&*page.path) {
        return Vec::new();
    }
    let is_misspelled = |line: &str| {
        line.starts_with("bin/kafka-") || OTHER_SPELLINGS.iter().any(|other| line.contains(other))
    };
    let lines = (1..).zip(page.text.lines());
    let lines = lines.filter(|(_, line)| is_misspelled(line));
    let describe = |(at, _): (u32, _)| format!("{}:{at}: write a tool as kafka-NAME.sh", page.path);
    lines.map(describe).collect()
}

fn markdown_links(text: &str) -> impl Iterator<Item = &str> {
    between(text, "](", ")").filter(|link| !link.contains(':'))
}

fn between<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    let pieces = text.split(start).skip(1);
    pieces.filter_map(move |piece| Some(piece.split_once(end)?.0))
}

/// The path of the file that a link on a page names, from the same root.
fn resolve(page: &str, link: &str) -> String {
    let path = link.split('#').next().unwrap_or_default();
    if path.is_empty() {
        return page.to_owned();
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in path.split('/').filter(|part| *part != ".") {
        if part != ".." || parts.pop().is_none() {
            parts.push(part);
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_pages_files_and_fragments_are_reported() {
        let links = [
            "../b.html#top",
            "#own",
            "c.png",
            "https://example.com/d",
            "../b.html#own",
            "b.html",
        ];
        let links = links.map(|link| format!("<a href=\"{link}\">")).concat();
        let first = format!("<main><h1 id=\"own\">{links}<img src=\"e.png\"></main>");
        let second = "<main><h1 id=\"top\"></main>".to_owned();
        let pages = [("docs/a.html".into(), first), ("b.html".into(), second)].into();
        let broken = broken_in("docs/a.html", &pages, &|path| path == "docs/c.png");
        let expected = ["../b.html#own", "b.html", "e.png"];
        let expected = expected.map(|link| format!("docs/a.html: {link} is not in the book"));
        assert_eq!(broken, expected);
    }
}
