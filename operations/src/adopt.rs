//! Makes a copied, promoted or restored store the authoritative one.

use outbox_core::{Admin, Adoption};
use serde::Serialize;

use crate::Error;

/// An adoption that has not been made yet.
#[derive(Debug)]
pub struct AdoptionPlan(Adoption);

/// The result of an adoption.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Adopted {
    /// The destinations that resume.
    pub adopted: Vec<String>,
    /// The store's state before the adoption.
    #[serde(flatten)]
    pub before: Adoption,
}

/// Plans the adoption. Only the user can confirm that the original store no longer publishes.
pub async fn plan(admin: &dyn Admin) -> Result<AdoptionPlan, Error> {
    Ok(AdoptionPlan(admin.adoption().await?))
}

impl AdoptionPlan {
    /// Returns where the store was, where it is, and where each destination would resume.
    pub fn preview(&self) -> &Adoption {
        &self.0
    }

    /// Adopts the store. Messages that were sent after the copy was made are sent again.
    pub async fn execute(self, admin: &dyn Admin) -> Result<Adopted, Error> {
        let adopted = admin.adopt().await?;
        Ok(Adopted {
            adopted,
            before: self.0,
        })
    }
}
