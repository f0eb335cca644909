//! Output of secrets, models, tools, databases and webhooks.

use caxton_api::resources;

use super::Shape;

/// Secrets.
pub const SECRET: Shape = Shape::of(&resources::SECRET);

/// Language models.
pub const MODEL: Shape = Shape::of(&resources::MODEL);

/// Servers of tools.
pub const TOOL_SERVER: Shape = Shape::of(&resources::TOOL_SERVER);

/// Databases.
pub const DATABASE: Shape = Shape::of(&resources::DATABASE);

/// Webhooks.
pub const HOOK: Shape = Shape::of(&resources::HOOK);
