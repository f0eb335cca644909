//! Output for people and scripts. Standard output has only data; progress, hints and errors go to standard error.

pub mod banner;
pub mod details;
pub mod document;
pub mod error;
pub mod hidden;
pub mod input;
pub mod progress;
pub mod shapes;
pub mod table;
pub mod terminal;
pub mod waterfall;

pub use shapes::Shape;
pub use terminal::{Format, Terminal};
