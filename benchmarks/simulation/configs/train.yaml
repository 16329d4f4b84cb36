lr: 0.05
batch_size: 32
trainer:
  _target_: lightning.Trainer
  max_epochs: 1
  accelerator: cpu
  enable_progress_bar: false
  enable_model_summary: false
  log_every_n_steps: 5
  logger:
    _target_: lightning.pytorch.loggers.CSVLogger
    save_dir: logs
