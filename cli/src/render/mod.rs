//! Output for people and scripts. Standard output has only data; progress, hints and errors go to standard error.

pub mod banner;
mod calls;
pub mod details;
pub mod document;
pub mod error;
mod fit;
pub mod hidden;
pub mod input;
pub mod jq;
pub mod pager;
pub mod progress;
pub mod shapes;
pub mod table;
pub mod terminal;
pub mod waterfall;
mod wrap;

pub use shapes::Shape;
pub use terminal::{Format, Terminal};
pub use wrap::wrapped;
