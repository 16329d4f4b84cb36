"""The measurements. A package, or the one of this name that Opacus installs would hide them."""
