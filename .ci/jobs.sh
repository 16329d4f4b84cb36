# shellcheck shell=bash
# Run named jobs and summarize them. A script defines JOBS and a function job_NAME for each job.

# The exit code of a job that this machine cannot run in full; see tests/support/skips.py.
COULD_NOT_RUN=77
CPU_METER=$PWD/scripts/cpu_meter.py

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

# run_job NAME: call job_NAME, or `job_NAME N` for a slice named NAME-N.
run_job() {
    if [[ $1 =~ ^(.+)-([0-9]+)$ ]]; then
        "job_${BASH_REMATCH[1]}" "${BASH_REMATCH[2]}"
    else
        "job_$1"
    fi
}

# measure_job NAME: run a job under the CPU meter, which writes to $SCRATCH/usage.
# The job's shell receives the functions and variables of this one.
measure_job() {
    local name inherited
    inherited=" $(bash -c 'compgen -v' | xargs) FUNCNAME PIPESTATUS "
    for name in $(compgen -v); do
        [[ $name = BASH* || $inherited = *" $name "* ]] || declare -p "$name"
    done >"$SCRATCH/job.sh"
    declare -f >>"$SCRATCH/job.sh"
    echo "run_job $1" >>"$SCRATCH/job.sh"
    "${PYTHON:-python3}" "$CPU_METER" "$SCRATCH/usage" bash -euo pipefail "$SCRATCH/job.sh"
}

# run_jobs [--list | JOB...]: run the given jobs, or all. A failure does not stop later jobs.
# After each job, calls `job_finished NAME RESULT WALL_S CPU_S INTERPRETERS` if it is defined.
# Exits with 1 if a job failed, and otherwise with COULD_NOT_RUN if a job could not run.
run_jobs() {
    local job began code result cpu interpreters line status=0 all_cpu=0 all_interpreters=0 summary=
    local all_began=$SECONDS
    if [ "${1-}" = --list ]; then
        printf '%s\n' "${JOBS[@]}"
        return
    fi
    [ $# -gt 0 ] || set -- "${JOBS[@]}"
    for job; do
        if [[ " ${JOBS[*]} " != *" $job "* ]]; then
            echo "error: unknown job '$job'; choose from: ${JOBS[*]}" >&2
            exit 2
        fi
    done
    command -v "${PYTHON:-python3}" >/dev/null || could_not_run "${PYTHON:-python3} is not installed"
    SCRATCH=$(mktemp -d)
    trap 'rm -rf "$SCRATCH"' EXIT
    trap 'exit 130' INT
    for job; do
        echo "== $job"
        began=$SECONDS code=0
        echo 0 0 >"$SCRATCH/usage"
        measure_job "$job" || code=$?
        case $code in
            0) result=passed ;;
            "$COULD_NOT_RUN") result="could not run" status=$((status ? status : code)) ;;
            *) result=FAILED status=1 ;;
        esac
        read -r cpu interpreters <"$SCRATCH/usage"
        all_cpu=$((all_cpu + cpu)) all_interpreters=$((all_interpreters + interpreters))
        line=$(summary_line "$job" "$result" $((SECONDS - began)) "$cpu" "$interpreters")
        echo "== $line"
        summary+=$line$'\n'
        if declare -F job_finished >/dev/null; then
            job_finished "$job" "$result" $((SECONDS - began)) "$cpu" "$interpreters"
        fi
    done
    echo "== summary"
    printf %s "$summary"
    summary_line total "" $((SECONDS - all_began)) "$all_cpu" "$all_interpreters"
    exit "$status"
}

summary_line() { printf '%-12s %-14s %5d s %6d CPU s %5d interpreters\n' "$@"; }
