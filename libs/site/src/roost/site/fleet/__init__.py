"""Operations on enrolled devices: draining and over-the-air upgrades."""
