//! Tests with thousands of random sequences of valid records. The image must not depend on how they are loaded.

mod it {
    pub mod demotions;
    pub mod generations;
    mod generator;
    pub mod loading;
    pub mod replay;
    pub mod semantics;
    pub mod versions;
}
