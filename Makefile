# Each target does its own set-up; the work is in bootstrap.py, which also runs without make:
#   python3 bootstrap.py demo
# Options go in ARGS:  make up ARGS="--proplets 3 --port 1884"

PYTHON ?= python3
ARGS ?=

.DEFAULT_GOAL := help
.PHONY: help demo up join test changed test-all explore test-containers test-failover test-helm test-javascript test-unlocked release-check lint coverage check docs bench soak torch frameworks vision spark servers engine guest swift arm clean

help:
	@$(PYTHON) bootstrap.py help

demo up join test changed test-all explore test-containers test-failover test-helm test-javascript test-unlocked release-check lint coverage check docs bench soak torch frameworks vision spark servers engine guest swift arm clean:
	@$(PYTHON) bootstrap.py $@ $(ARGS) || [ $$? = 130 ] # Ctrl-C is how one ends them
