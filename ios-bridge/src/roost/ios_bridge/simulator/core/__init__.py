"""A phone's behavior as defined in specs/phone.md, without clock or I/O."""
