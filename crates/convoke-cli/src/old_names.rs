//! The names of release 0.1.0. Each module re-exports its own and hides them from the documentation.
#![allow(missing_docs, reason = "each item is documented under its current name")]

#[deprecated(note = "use `CommandFailure`")]
pub type Failure = crate::CommandFailure;

pub(crate) mod bulk {
    #[deprecated(note = "use `BulkResult`")]
    pub type Done = crate::bulk::BulkResult;
}

pub(crate) mod dead {
    #[deprecated(note = "use `DeadLetterDesk`")]
    pub type Desk = crate::dead::DeadLetterDesk;
    #[deprecated(note = "use `ShownLetter`")]
    pub type Shown = crate::dead::ShownLetter;
    #[deprecated(note = "use `LetterSelection`")]
    pub type Which = crate::dead::LetterSelection;
}

pub(crate) mod describe {
    #[deprecated(note = "use `ServiceCatalogue`")]
    pub type Catalogue = crate::describe::ServiceCatalogue;
    #[deprecated(note = "use `DescriptionFormat`")]
    pub type Format = crate::describe::DescriptionFormat;
}

pub(crate) mod doctor {
    #[deprecated(note = "use `DoctorReport`")]
    pub type Report = crate::doctor::DoctorReport;
}

pub(crate) mod outbox {
    #[deprecated(note = "use `ServiceOutbox`")]
    pub type Outbox = crate::outbox::ServiceOutbox;
    #[deprecated(note = "use `RowPage`")]
    pub type Page = crate::outbox::RowPage;
    #[deprecated(note = "use `ShownRow`")]
    pub type Shown = crate::outbox::ShownRow;
}
