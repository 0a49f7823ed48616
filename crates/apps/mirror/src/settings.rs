//! Decides what a mirror copies, and whether its target is a standby, which keeps the records that the source deletes.
//!
//! If only flags decided that, one run without `--standby` could delete the last copy of those records. So each topic
//! stores the [`Settings`] in its config `mirror.settings`, and a process combines them with its flags into a
//! [`Selection`]. A flag can add to the stored settings, or restrict one process to fewer topics or groups. Only
//! `--reconfigure` replaces them.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::MirrorState;
use milena_protocol::Str;
use milena_stored_json::to_text;
use regex_lite::Regex;

use crate::catalog::Listed;
use crate::stored::{SettingsJson, VERSION};
use crate::{Config, Error, ledger, notes};

/// All names that do not begin with two underscores.
const DEFAULT_TOPICS: &str = "[^_].*|_|_[^_].*";
const ALL_GROUPS: &str = ".*";
/// Their records are valid only in their own cluster. Not every broker flags them all as internal.
const INTERNAL_TOPICS: [&str; 5] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__remote_log_metadata",
    "__share_group_state",
    "__transaction_state",
];
const SCHEMAS_TOPIC: &str = "_schemas";

/// A regular expression that must match a whole name.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    regex: Regex,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Pattern) -> bool {
        self.text == other.text
    }
}

impl Pattern {
    /// As in Kafka's tools, commas separate alternatives, and spaces and surrounding quotes are ignored.
    pub fn of_topics(text: &str) -> Result<Pattern, String> {
        let alternatives = text.replace(',', "|").replace(' ', "");
        Pattern::compile(text, alternatives.trim_matches(['"', '\'']))
    }

    /// A group's name may contain commas, so they both stand for themselves and separate alternatives.
    pub fn of_groups(text: &str) -> Result<Pattern, String> {
        let whole = Pattern::compile(text, text)?;
        let alternatives: Vec<&str> = text.split(',').map(str::trim).collect();
        Ok(Pattern::compile(text, &format!("{text}|{}", alternatives.join("|"))).unwrap_or(whole))
    }

    fn compile(text: &str, regex: &str) -> Result<Pattern, String> {
        let regex = Regex::new(&format!("(?s)^(?:{regex})$"))
            .map_err(|error| format!("{text} is an invalid regex: {error}"))?;
        let text = text.into();
        Ok(Pattern { text, regex })
    }

    pub fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name)
    }

    /// The alternatives that may be plain names.
    fn names(&self) -> impl Iterator<Item = &str> {
        let is_plain = |name: &&str| {
            !name.is_empty() && !name.contains(|character| r"\*+?^$()[]{}".contains(character))
        };
        self.text.split([',', '|']).map(str::trim).filter(is_plain)
    }
}

fn any_matches(patterns: &[Pattern], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(name))
}

fn add_new<'a>(patterns: &mut Vec<Pattern>, more: impl IntoIterator<Item = &'a Pattern>) {
    for pattern in more {
        if !patterns.contains(pattern) {
            patterns.push(pattern.clone());
        }
    }
}

fn texts(patterns: &[Pattern]) -> Vec<&str> {
    patterns.iter().map(|pattern| &pattern.text[..]).collect()
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Settings {
    pub is_standby: bool,
    topics: Vec<Pattern>,
    exclude: Vec<Pattern>,
    groups: Vec<Pattern>,
    pub copies_acls: bool,
    pub copies_schemas: bool,
}

impl Settings {
    /// `None` if the format is unknown.
    pub fn parse(text: &str) -> Option<Settings> {
        let stored: SettingsJson = milena_stored_json::parse(text.as_bytes()).ok()?;
        let patterns = |texts: &[String], compile: fn(&str) -> Result<Pattern, String>| {
            let compiled = texts.iter().map(|text| compile(text).ok());
            compiled.collect::<Option<Vec<_>>>()
        };
        let settings = Settings {
            is_standby: stored.standby,
            topics: patterns(&stored.topics, Pattern::of_topics)?,
            exclude: patterns(&stored.exclude, Pattern::of_topics)?,
            groups: patterns(&stored.groups, Pattern::of_groups)?,
            copies_acls: stored.acls,
            copies_schemas: stored.schemas,
        };
        (stored.version == VERSION).then_some(settings)
    }

    pub fn text(&self) -> String {
        let list = |patterns: &[Pattern]| texts(patterns).into_iter().map(String::from).collect();
        to_text(&SettingsJson {
            version: VERSION,
            standby: self.is_standby,
            topics: list(&self.topics),
            exclude: list(&self.exclude),
            groups: list(&self.groups),
            acls: self.copies_acls,
            schemas: self.copies_schemas,
        })
    }

    fn of_flags(config: &Config) -> Settings {
        Settings {
            is_standby: config.is_standby,
            topics: config.topics.iter().cloned().collect(),
            exclude: config.exclude.iter().cloned().collect(),
            groups: config.groups.iter().cloned().collect(),
            copies_acls: config.copies_acls,
            copies_schemas: config.registries.is_some(),
        }
    }

    fn with_defaults(mut self) -> Settings {
        if self.topics.is_empty() {
            self.topics.extend(Pattern::of_topics(DEFAULT_TOPICS));
        }
        if self.groups.is_empty() {
            self.groups.extend(Pattern::of_groups(ALL_GROUPS));
        }
        self
    }

    /// Merges the flags into the stored settings. A flag can enable an option or add a pattern, but never remove one. A
    /// promotion's patterns are not added, because they only select what it promotes.
    pub fn strengthened(mut self, config: &Config, purpose: Purpose) -> Settings {
        self.is_standby |= config.is_standby;
        self.copies_acls |= config.copies_acls;
        self.copies_schemas |= config.registries.is_some();
        if purpose == Purpose::Copy {
            add_new(&mut self.topics, &config.topics);
            add_new(&mut self.groups, &config.groups);
        }
        self
    }

    /// The flags that have the same effect.
    fn describe(&self) -> String {
        let switches = [("--standby", self.is_standby), ("--acls", self.copies_acls)];
        let switches = switches.into_iter().filter(|(_, is_set)| *is_set);
        let mut flags: Vec<String> = switches.map(|(flag, _)| flag.into()).collect();
        for (flag, patterns, default) in [
            ("--topics", &self.topics, Some(DEFAULT_TOPICS)),
            ("--exclude", &self.exclude, None),
            ("--groups", &self.groups, Some(ALL_GROUPS)),
        ] {
            let texts = texts(patterns);
            if !texts.is_empty() && !default.is_some_and(|default| texts.contains(&default)) {
                flags.push(format!("{flag} '{}'", texts.join("|")));
            }
        }
        flags.join(" ")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Copy,
    Promote,
    Inspect,
}

/// What one process works on.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// The flags combined with the stored settings. New topics store them.
    pub settings: Settings,
    /// False if some marks have no stored mode, and no flag gives one.
    pub is_mode_chosen: bool,
    flags: Settings,
    /// The mirrors of this source, unless they were excluded. Another topic's patterns do not deselect them.
    marked: BTreeSet<Str>,
    promoted: BTreeSet<Str>,
    /// The stored patterns, which `--groups` may narrow.
    stored_groups: Vec<Pattern>,
}

impl Selection {
    /// Selects every topic that the flags allow.
    pub fn of_flags(config: &Config) -> Selection {
        let flags = Settings::of_flags(config);
        let mut settings = flags.clone();
        if settings.topics.is_empty() {
            settings.topics.extend(Pattern::of_topics(".*"));
        }
        Selection {
            settings: settings.with_defaults(),
            is_mode_chosen: true,
            flags,
            ..Selection::default()
        }
    }

    /// `in_target` has all topics of the target.
    pub fn resolve(
        config: &Config,
        purpose: Purpose,
        source_cluster: &str,
        in_target: &BTreeMap<Str, Listed>,
    ) -> Result<Selection, Error> {
        let flags = Settings::of_flags(config);
        let mut selection = Selection {
            settings: flags.clone(),
            is_mode_chosen: true,
            flags,
            ..Selection::default()
        };

        let mut standbys = Vec::new();
        for (name, listed) in in_target {
            let mark = listed.mark();
            let is_own = mark
                .source
                .is_some_and(|it| it.cluster_id == source_cluster);
            if is_own && mark.state >= MirrorState::Started {
                let is_promoted = mark.state == MirrorState::Promoted;
                selection.promoted.extend(is_promoted.then(|| name.clone()));
                if !config.reconfigures {
                    selection.add_stored(name, listed.settings(), is_promoted, purpose);
                } else if !is_promoted {
                    standbys.extend(
                        listed
                            .settings()
                            .filter(|it| it.is_standby)
                            .map(|it| (name, it)),
                    );
                }
            }
        }
        selection.settings = selection.settings.with_defaults();
        if let Some(name) = standbys.iter().find_map(|(name, stored)| {
            selection
                .ends_standby_in_passing(name, stored)
                .then_some(name)
        }) {
            return Err(Error::Refused(format!(
                "{name} is a standby, and --reconfigure without --standby would delete the records that only the \
                 target has. Add --standby. To accept that deletion, run it with --standby, and then again without"
            )));
        }

        if selection.settings.copies_schemas
            && config.registries.is_none()
            && purpose != Purpose::Inspect
        {
            return Err(Error::Refused(
                "this mirror copies schemas before their records. Pass --from-registry and --to-registry, or \
                 --reconfigure to continue without schemas"
                    .into(),
            ));
        }
        Ok(selection)
    }

    /// Whether `--reconfigure` would end this standby together with another change. The omission of `--standby` shows
    /// an intent only if it is the only change.
    fn ends_standby_in_passing(&self, name: &str, stored: &Settings) -> bool {
        let as_standby = Settings {
            is_standby: true,
            ..self.settings.clone()
        };
        !self.settings.is_standby && self.has_topic(name) && as_standby != *stored
    }

    fn add_stored(
        &mut self,
        name: &Str,
        stored: Option<Settings>,
        is_promoted: bool,
        purpose: Purpose,
    ) {
        let is_excluded = stored
            .as_ref()
            .is_some_and(|it| any_matches(&it.exclude, name));
        if !is_excluded || !self.flags.topics.is_empty() {
            self.marked.insert(name.clone());
        }
        self.is_mode_chosen &= stored.is_some() || is_promoted || self.flags.is_standby;

        // Excluding a topic must not drop its patterns, which would widen the selection to the default.
        let is_allowed = self.flags.topics.is_empty() || any_matches(&self.flags.topics, name);
        let stored = stored.unwrap_or_default().with_defaults();
        let settings = &mut self.settings;
        add_new(&mut settings.exclude, &stored.exclude);
        settings.is_standby |= stored.is_standby && !is_promoted;
        // A finished move does not restrict the next mirror.
        if !is_allowed || is_promoted && purpose == Purpose::Copy {
            return;
        }
        if self.flags.topics.is_empty() {
            add_new(&mut settings.topics, &stored.topics);
        }
        if self.flags.groups.is_empty() {
            add_new(&mut settings.groups, &stored.groups);
        }
        add_new(&mut self.stored_groups, &stored.groups);
        settings.copies_acls |= stored.copies_acls && !is_promoted;
        settings.copies_schemas |= stored.copies_schemas && !is_promoted;
        if stored.copies_schemas {
            add_new(&mut settings.exclude, &Pattern::of_topics(SCHEMAS_TOPIC));
        }
    }

    /// The promoted topics of this source that only `--topics` leaves out.
    pub fn other_promoted(&self) -> Option<Selection> {
        let is_other = |name: &&Str| {
            !self.flags.topics.is_empty()
                && !self.has_topic(name)
                && !any_matches(&self.settings.exclude, name)
        };
        let marked: BTreeSet<Str> = self.promoted.iter().filter(is_other).cloned().collect();
        (!marked.is_empty()).then(|| Selection {
            marked,
            ..Selection::default()
        })
    }

    /// The settings with which a mirror stays deselected after `--reconfigure --exclude`, if they are new.
    pub fn exclusion(&self, name: &str, stored: Option<Settings>) -> Option<Settings> {
        let standby = || Settings {
            is_standby: true,
            ..self.settings.clone()
        };
        let is_new = !stored
            .as_ref()
            .is_some_and(|it| any_matches(&it.exclude, name));
        let mut settings = stored.unwrap_or_else(standby);
        add_new(&mut settings.exclude, &self.flags.exclude);
        (is_new && any_matches(&self.flags.exclude, name)).then_some(settings)
    }

    /// The flags that the stored settings amount to, if they differ from the given ones.
    pub fn inherited(&self) -> Option<String> {
        let effective = self.settings.describe();
        (effective != self.flags.describe()).then_some(effective)
    }

    fn is_allowed_by_flags(&self, name: &str) -> bool {
        let flags = &self.flags;
        (flags.topics.is_empty() || any_matches(&flags.topics, name))
            && !any_matches(&flags.exclude, name)
    }

    pub fn has_topic(&self, name: &str) -> bool {
        let settings = &self.settings;
        let is_registry = settings.copies_schemas && name == SCHEMAS_TOPIC;
        let matches = any_matches(&settings.topics, name) && !any_matches(&settings.exclude, name);
        (matches || self.marked.contains(name))
            && self.is_allowed_by_flags(name)
            && !is_registry
            && name != notes::TOPIC
            && !INTERNAL_TOPICS.contains(&name)
    }

    pub fn has_group(&self, name: &str) -> bool {
        name != ledger::GROUP && any_matches(&self.settings.groups, name)
    }

    /// Whether only this process's `--groups` leaves the group out.
    pub fn omits_group(&self, name: &str) -> bool {
        name != ledger::GROUP && any_matches(&self.stored_groups, name) && !self.has_group(name)
    }

    pub fn has_all_groups(&self) -> bool {
        texts(&self.settings.groups).contains(&ALL_GROUPS)
    }

    /// Whether `--groups ''` has asked for no offsets.
    pub fn has_no_groups(&self) -> bool {
        texts(&self.settings.groups) == [""]
    }

    /// The groups that the patterns spell out.
    pub fn named_groups(&self) -> impl Iterator<Item = &str> {
        self.settings.groups.iter().flat_map(Pattern::names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(topics: &[&str], exclude: &[&str], is_standby: bool) -> Settings {
        let patterns = |texts: &[&str]| {
            texts
                .iter()
                .flat_map(|text| Pattern::of_topics(text))
                .collect()
        };
        Settings {
            is_standby,
            topics: patterns(topics),
            exclude: patterns(exclude),
            ..Settings::default()
        }
    }

    /// The selected topics, if the mirror `a1` has these settings.
    fn selected(flags: Settings, stored: Option<Settings>) -> (String, Selection) {
        let mut selection = Selection {
            settings: flags.clone(),
            is_mode_chosen: true,
            flags,
            ..Selection::default()
        };
        selection.add_stored(&"a1".into(), stored, false, Purpose::Copy);
        selection.settings = selection.settings.with_defaults();
        let names = ["a1", "a2", "a3", "b", "__c"].into_iter();
        let names: Vec<&str> = names.filter(|name| selection.has_topic(name)).collect();
        (names.join(" "), selection)
    }

    #[test]
    fn omitted_flags_weaken_nothing_and_given_ones_narrow_or_widen() {
        let stored = settings(&["a.*"], &["a3"], true).with_defaults();
        assert_eq!(Settings::parse(&stored.text()).as_ref(), Some(&stored));
        assert_eq!(Settings::parse(&stored.text().replace(":1", ":2")), None);
        for (flags, expected) in [
            (settings(&[], &[], false), "a1 a2"),
            (settings(&["a2"], &[], false), "a2"),
            (settings(&[], &["a1"], false), "a2"),
            (settings(&["a.*,b"], &[], false), "a1 a2 b"),
        ] {
            let (names, selection) = selected(flags, Some(stored.clone()));
            assert_eq!(
                (&names[..], selection.settings.is_standby),
                (expected, true)
            );
        }
        let (names, selection) = selected(Settings::default(), None);
        assert_eq!(
            (&names[..], selection.is_mode_chosen),
            ("a1 a2 a3 b", false)
        );
    }

    #[test]
    fn a_standby_ends_only_if_nothing_else_changes() {
        let stored = settings(&["a.*"], &[], true).with_defaults();
        for (topics, is_standby, expected) in [
            ("a.*", false, false),
            ("a1", false, true),
            ("a1", true, false),
            ("b", false, false),
        ] {
            let selection = Selection {
                settings: settings(&[topics], &[], is_standby).with_defaults(),
                ..Selection::default()
            };
            assert_eq!(selection.ends_standby_in_passing("a1", &stored), expected);
        }
    }

    #[test]
    fn a_comma_separates_groups_and_may_be_part_of_a_name() {
        let pattern = Pattern::of_groups("a,b").unwrap();
        assert_eq!(
            ["a", "b", "a,b", "ab"].map(|name| pattern.matches(name)),
            [true, true, true, false]
        );
        assert!(Pattern::of_groups("a{1,2}").unwrap().matches("aa"));
        let names = Pattern::of_groups("a.b, c|d.*").unwrap();
        assert_eq!(names.names().collect::<Vec<_>>(), ["a.b", "c"]);
    }

    #[test]
    fn settings_keep_the_format_of_release_0_3() {
        let text = concat!(
            r#"{"acls":true,"exclude":["a3"],"groups":[".*"],"schemas":false,"standby":true,"#,
            r#""topics":["a.*"],"version":1}"#
        );
        let mut expected = settings(&["a.*"], &["a3"], true).with_defaults();
        expected.copies_acls = true;
        assert_eq!(Settings::parse(text).as_ref(), Some(&expected));
        assert_eq!(expected.text(), text);

        assert_eq!(
            Settings::parse(&text.replace('{', r#"{"new":1,"#)),
            Some(expected)
        );
        for required in [
            "acls", "exclude", "groups", "schemas", "standby", "topics", "version",
        ] {
            assert_eq!(
                Settings::parse(&text.replace(required, "other")),
                None,
                "{required}"
            );
        }
    }
}
