//! The format of `plants.txt`.

use milena_base::Plant;

use crate::plan::Scene;

/// The file is read at run time, so that a new seed needs no build.
pub const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/plants.txt");

const HEADER: &str = "\
# Each line has a planted bug, the scene and the seed that detect it, and the invariant that it violates.
# `cargo xtask sim --plants all` checks them, and with `--update` it replaces the seeds that have shifted.
";

/// A run that violates an invariant with a plant, and none without it.
#[derive(Clone, Debug)]
pub struct Entry {
    pub plant: Plant,
    pub scene: Scene,
    pub seed: u64,
    pub invariant: String,
}

pub fn plant_named(name: &str) -> Result<Plant, String> {
    let found = Plant::ALL.iter().find(|plant| plant.name() == name);
    found.copied().ok_or_else(|| {
        let names: Vec<&str> = Plant::ALL.iter().map(|plant| plant.name()).collect();
        format!("{name} is none of the plants {}", names.join(", "))
    })
}

/// Fails unless every plant has exactly one entry.
pub fn parse(text: &str) -> Result<Vec<Entry>, String> {
    let is_entry = |line: &&str| !line.starts_with('#') && !line.trim().is_empty();
    let lines = text.lines().filter(is_entry);
    let entries: Vec<Entry> = lines.map(parse_entry).collect::<Result<_, _>>()?;
    for plant in Plant::ALL {
        match entries.iter().filter(|it| it.plant == *plant).count() {
            0 => return Err(format!("{} has no entry", plant.name())),
            1 => {}
            count => return Err(format!("{} has {count} entries", plant.name())),
        }
    }
    Ok(entries)
}

fn parse_entry(line: &str) -> Result<Entry, String> {
    let invalid = || format!("expected PLANT SCENE SEED INVARIANT, found: {line}");
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [plant, scene, seed, invariant] = fields[..] else {
        return Err(invalid());
    };
    Ok(Entry {
        plant: plant_named(plant)?,
        scene: Scene::named(scene)?,
        seed: seed.parse().map_err(|_| invalid())?,
        invariant: invariant.to_owned(),
    })
}

pub fn format(entries: &[Entry]) -> String {
    let line = |entry: &Entry| {
        let plant = entry.plant.name();
        let scene = entry.scene.name;
        format!(
            "{plant:<30} {scene:<26} {:>3}  {}\n",
            entry.seed, entry.invariant
        )
    };
    HEADER.to_owned() + &entries.iter().map(line).collect::<String>()
}
