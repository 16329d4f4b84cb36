"""Hierarchical federation (`roost up --upstream`): a site as one participant of another Roost."""
