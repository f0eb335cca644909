//! The operator's own identity, sessions and password.

use std::sync::Arc;

use crate::{
    format::{self, quoted},
    sessions::locked,
    view::{Block, Cell, Field, Form, Page, Section, Table},
    visit::{Trouble, Visit},
};

/// `refusal` is the reason why the password was not changed.
pub(crate) fn page(visit: &Visit, refusal: Option<Trouble>) -> Page {
    let (who, name) = (
        &visit.who,
        visit.who.principal.trim_start_matches("operator:"),
    );
    let identity = Section::new("identity", "Identity", "caxton whoami")
        .half()
        .with(Block::Facts(vec![
            ("Principal", Cell::text(&who.principal)),
            ("Roles", Cell::list(&who.roles)),
            (
                "Scopes",
                if who.scopes.is_empty() {
                    Cell::text("all")
                } else {
                    Cell::list(&who.scopes)
                },
            ),
            ("Credential", Cell::code(&who.credential)),
        ]));
    let mut fields = vec![
        Field::credential("password", "Current password", "current-password"),
        Field::credential("code", "One-time code", "one-time-code"),
    ];
    fields.extend(crate::sign_in::new_password_fields());
    let form = Form::post("/console/account", "Change the password", fields);
    let mut password = Section::new("password", "Password", format!("caxton operator password {}", quoted(name)))
        .half()
        .note("The command sets a first password, with a new secret for one-time codes. This form keeps the secret.")
        .with(form);
    password.blocks.splice(..0, refusal.map(Block::Trouble));
    let time = |unix_ms| Cell::time(&format::timestamp(unix_ms).to_string());
    let rows = visit
        .console
        .sessions
        .of(&who.principal)
        .into_iter()
        .map(|session| {
            let own = if Arc::ptr_eq(&session, &visit.session) {
                " (this one)"
            } else {
                ""
            };
            vec![
                Cell::text(format!("{}{own}", session.method)),
                Cell::optional(
                    session
                        .address
                        .map(|address| address.to_string())
                        .as_deref(),
                ),
                time(session.opened_ms),
                time(locked(&session.state).used_ms),
            ]
        });
    let sessions = Section::new("sessions", format!("Your sessions on {}", who.node), "")
        .with(Table::new(
            "Sessions",
            &["Signed in by", "From", "Opened", "Last request"],
            rows,
        ))
        .with(Form::post(
            "/console/sign-out",
            "Sign out of all",
            vec![Field::hidden("all", "true")],
        ));
    Page::new("", name, vec![identity, password, sessions])
}
