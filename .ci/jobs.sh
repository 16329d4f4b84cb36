# shellcheck shell=bash
# Run named jobs and summarize them. A script defines JOBS and a function job_NAME for each job.

# The exit code of a job that this machine cannot run in full; see tests/support/skips.py.
COULD_NOT_RUN=77

could_not_run() {
    echo "error: $*" >&2
    exit "$COULD_NOT_RUN"
}

# once FUNCTION: call a setup function, unless an earlier job of this run has completed it.
once() {
    [ -e "$SCRATCH/$1.done" ] && return
    "$1"
    touch "$SCRATCH/$1.done"
}

# run_jobs [--list | JOB...]: run the given jobs, or all. A failure does not stop later jobs.
# Exits with 1 if a job failed, and otherwise with COULD_NOT_RUN if a job could not run.
run_jobs() {
    local job began code result status=0 summary=
    if [ "${1-}" = --list ]; then
        printf '%s\n' "${JOBS[@]}"
        return
    fi
    [ $# -gt 0 ] || set -- "${JOBS[@]}"
    for job; do
        if ! declare -F "job_$job" >/dev/null; then
            echo "error: unknown job '$job'; choose from: ${JOBS[*]}" >&2
            exit 2
        fi
    done
    SCRATCH=$(mktemp -d)
    trap 'rm -rf "$SCRATCH"' EXIT
    trap 'exit 130' INT
    for job; do
        echo "== $job"
        began=$SECONDS
        # In `if` or `||`, bash would ignore `set -e` inside the job.
        set +e
        (
            set -e
            "job_$job"
        )
        code=$?
        set -e
        case $code in
            0) result=passed ;;
            "$COULD_NOT_RUN") result="could not run" status=$((status ? status : code)) ;;
            *) result=FAILED status=1 ;;
        esac
        summary+=$(printf '\n%-12s %-14s %5d s' "$job" "$result" $((SECONDS - began)))
    done
    echo "== summary, after $SECONDS s$summary"
    exit "$status"
}
