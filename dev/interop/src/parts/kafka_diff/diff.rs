//! A diff of lines that are nested by indentation. It respects their order, which determines a message's encoding.

use super::indentation;

const UNCHANGED: char = ' ';

/// Returns the changed lines, below the lines that enclose them.
pub fn render(old: &[String], new: &[String]) -> String {
    let mut text = String::new();
    let mut enclosing: Vec<&str> = Vec::new();
    for (mark, line) in align(old, new) {
        enclosing.retain(|outer| indentation(outer) < indentation(line));
        if mark == UNCHANGED {
            enclosing.push(line);
        } else {
            text.extend(enclosing.drain(..).map(|outer| format!("  {outer}\n")));
            text += &format!("{mark} {line}\n");
        }
    }
    text
}

/// Marks the lines outside the longest common subsequence with `-` or `+`.
fn align<'a>(old: &'a [String], new: &'a [String]) -> Vec<(char, &'a str)> {
    // `common[i][j]` is the length of that subsequence for `old[i..]` and `new[j..]`.
    let mut common = vec![vec![0_usize; new.len() + 1]; old.len() + 1];
    for i in (0..old.len()).rev() {
        for j in (0..new.len()).rev() {
            common[i][j] = if old[i] == new[j] {
                common[i + 1][j + 1] + 1
            } else {
                common[i + 1][j].max(common[i][j + 1])
            };
        }
    }

    let mut lines = Vec::new();
    let mut i = 0;
    let mut j = 0;
    while i < old.len() || j < new.len() {
        if old.get(i) == new.get(j) {
            lines.push((UNCHANGED, old[i].as_str()));
            i += 1;
            j += 1;
        } else if i < old.len() && common[i + 1][j] == common[i][j] {
            lines.push(('-', old[i].as_str()));
            i += 1;
        } else {
            lines.push(('+', new[j].as_str()));
            j += 1;
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moved_field_is_shown_below_its_message() {
        let old = ["A", " x", "B", " x", " y"].map(String::from);
        let new = ["A", " x", "B", " y", " x"].map(String::from);
        assert_eq!(render(&old, &new), "  B\n-  x\n+  x\n");
    }
}
