"""The proplet's I/O adapters: fetching images, running tasks, sending outputs and telemetry."""
