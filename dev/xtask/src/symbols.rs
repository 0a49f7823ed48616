//! Selects the symbols that a release's binary does without: the labels of exception tables, and the instances of the
//! standard library's destructors, iterators and collections. These names are a fifth of the binary, which would exceed
//! the image's size limit. A backtrace still names their callers.

/// The crates and modules, as Rust's v0 mangling writes them.
const DISPENSABLE_MODULES: [&str; 5] = [
    "4core3ptr",
    "4core4iter",
    "4core5slice",
    "5alloc3vec",
    "5alloc11collections",
];

pub fn is_dispensable(symbol: &str) -> bool {
    let is_in = |module: &str| first_path(symbol).is_some_and(|it| it.starts_with(module));
    symbol.starts_with("GCC_except_table") || DISPENSABLE_MODULES.into_iter().any(is_in)
}

/// The start of the first path in a name. It defines the function, or is the type that uses a trait's default method.
/// Later paths are those of type arguments. Only tags and hashes precede it, and an identifier begins with its length.
fn first_path(symbol: &str) -> Option<&str> {
    let mut parts = symbol.strip_prefix("_R")?.split('_');
    parts.find(|part| part.starts_with(|first: char| first.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_type_argument_does_not_decide() {
        assert!(is_dispensable(
            "_RINvNtCs1a_4core3ptr9drop_glueNtCs2b_6milena4NodeE"
        ));
        assert!(!is_dispensable(
            "_RINvCs2b_6milena4workINtNtCs3c_5alloc3vec3VechEE"
        ));
    }

    /// The format of the names depends on the compiler.
    #[test]
    #[cfg(target_os = "linux")]
    fn each_module_is_found_in_a_binary_of_this_compiler() {
        let own_binary = std::env::current_exe().unwrap();
        let listed = Command::new("nm").arg(own_binary).output().unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        for module in DISPENSABLE_MODULES {
            let mut paths = listed.split_whitespace().filter_map(first_path);
            assert!(paths.any(|it| it.starts_with(module)), "{module}");
        }
    }
}
