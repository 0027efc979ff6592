//! Health checks, for probes that show the core's released facts.

use std::sync::Arc;

use quorate_core::error::Refusal;
use quorate_core::released::Facts;
use quorate_core::{View, member};

use crate::driver::CoreHandle;
use crate::http::{Check, Health, checks};

#[deprecated(note = "use `Pages`, which checks a `CoreHandle`")]
pub trait Probe {
    fn facts(&self) -> Arc<Facts>;

    fn view(&self) -> impl Future<Output = Result<View, Refusal>> + Send;

    fn read(&self) -> impl Future<Output = Result<View, Refusal>> + Send;
}

impl Probe for CoreHandle {
    fn facts(&self) -> Arc<Facts> {
        CoreHandle::facts(self)
    }

    fn view(&self) -> impl Future<Output = Result<View, Refusal>> + Send {
        CoreHandle::view(self)
    }

    fn read(&self) -> impl Future<Output = Result<View, Refusal>> + Send {
        CoreHandle::read(self)
    }
}

struct AsProbe<'a, P>(&'a P);

impl<P: Probe> checks::Probe for AsProbe<'_, P> {
    fn facts(&self) -> Arc<member::Facts> {
        Arc::new((&*self.0.facts()).into())
    }

    fn view(&self) -> impl Future<Output = Result<View, Refusal>> + Send {
        self.0.view()
    }

    fn read(&self) -> impl Future<Output = Result<View, Refusal>> + Send {
        self.0.read()
    }
}

#[doc(hidden)]
impl Check {
    #[deprecated(note = "use `Pages`")]
    pub async fn look(self, probe: &impl Probe) -> Result<(), String> {
        self.run(&AsProbe(probe)).await
    }
}

#[doc(hidden)]
impl Health {
    #[deprecated(note = "use `Pages`")]
    pub async fn look(&self, probe: &impl Probe) -> Result<(), String> {
        self.run(&AsProbe(probe)).await
    }
}
