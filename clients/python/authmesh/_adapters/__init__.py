"""What the adapters share. `guard` decides, and an adapter only translates for its framework."""
