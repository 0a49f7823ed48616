//! Thousands of random sequences of valid records. The image is the same for every way in which they are loaded.

mod it {
    pub mod generator;
    pub mod loading;
    pub mod meaning;
    pub mod replay;
}
