# Operators manage the agents that they own.
name: owners
version: 1
author: admin
text: |
  @id("own-agents")
  permit (principal is Operator, action in [Action::"manage", Action::"observe", Action::"send"], resource)
  when { resource has owner && resource.owner == principal };

  // Operators need a device with a checked posture. Changes of policies are not covered,
  // because operators who forbid those to themselves could not undo it.
  @id("checked-devices")
  forbid (principal is Operator, action in Action::"manage", resource)
  unless { context has device && context.device.posture == "compliant" };
