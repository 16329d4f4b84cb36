"""Code that runs inside a worker process, using only the standard library and wasmtime.

It imports nothing else from Roost: a worker starts for each task, so every import delays each task.
"""
