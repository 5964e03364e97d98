//! Drives Debian's headless Chromium over its DevTools pipe, inside the network of a test node or without a network.
//!
//! Build the programs first: `cargo build --workspace`.
//!
//! | variable | effect |
//! | --- | --- |
//! | `SCREENSHOTS=DIR` | keeps the screenshots there; those of the manual are in `docs/images` |
//! | `AXE=FILE` | also audits each view with this `axe.min.js` |
//! | `DASHBOARD_PAGE=DIR` | serves the page from there, so that a change needs no build |
//! | `MANUAL_SITE=DIR` | the manual's site, which `cargo xtask docs` writes to `target/docs/manual` |
//! | `CHURN=n` | rounds of 1,000 changes before the heap is measured |

mod browser;
mod tab;

pub use browser::Browser;
pub use tab::Tab;
