# Calls that wait until operators approve them: of a tool, a URL, a model and an agent.
name: approvals
version: 1
author: admin
text: |
  @id("large-refunds") @approval
  forbid (principal, action == Action::"execute", resource == Tool::"acme/shop")
  when { context.tool == "refund" && context.arguments.amount > 100 };

  @id("payouts") @approval @approvers("2") @expires("4h")
  forbid (principal, action == Action::"fetch", resource == Origin::"https://api.example.com")
  when { context.method != "GET" && context.path like "/v1/payouts*" };

  @id("large-model") @approval
  forbid (principal == Agent::"acme/support", action == Action::"execute", resource == Model::"acme/large");

  @id("foreign-orders") @approval
  forbid (principal, action == Action::"send", resource == Agent::"acme/billing")
  when { context.performative == "request" }
  unless { context.arguments.order.currency == "EUR" };
