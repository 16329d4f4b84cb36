# shellcheck shell=bash
# Run parts in slices, record each result, and choose the stalest slices. Source jobs.sh first.
# A script defines PARTS, the array SLICES of slice counts, and RESULTS, the path of its table.

ROTATION_S=1200
# The least expected duration of a job whose latest run did not pass, and so may have ended early.
UNKNOWN_S=360

# jobs_of NAME...: print the names, with each sliced part replaced by PART-1 to PART-N.
jobs_of() {
    local name
    for name; do
        if [ -n "${SLICES[$name]-}" ]; then seq -f "$name-%g" "${SLICES[$name]}"; else echo "$name"; fi
    done
}

# The commit under test, with a plus sign if any file other than the table differs from it.
tested_commit() {
    local changes
    changes=$(git status --porcelain -- ":!$RESULTS")
    echo "$(git rev-parse --short=9 HEAD)${changes:++}"
}

table_row() { printf '%-12s %-20s %-11s %6s %6s  %s\n' "$@"; }

# format_table [JOB FINISHED COMMIT CPU_S WALL_S RESULT]: print the table, with this new row.
format_table() {
    local job
    grep '^#' "$RESULTS"
    for job in "${JOBS[@]}"; do
        if [ "$job" = "${1-}" ]; then
            table_row "$@"
        else
            grep "^$job " "$RESULTS" || table_row "$job" - - - - "never ran"
        fi
    done
}

# run_jobs calls this function after each job. It locks the table, which other runs may share.
# shellcheck disable=SC2094 # Descriptor 9 only holds the lock.
job_finished() {
    flock 9
    format_table "$1" "$(date -u +%FT%TZ)" "$COMMIT" "$4" "$3" "$2" >"$SCRATCH/results"
    cp "$SCRATCH/results" "$RESULTS"
} 9<"$RESULTS"

# stalest SECONDS_LEFT [JOB...]: print the stalest job that fits the time and is not among JOB.
# If no JOB is given, any duration fits, so that a long job is not passed over forever.
stalest() {
    local left=$1 job wall result
    shift
    while read -r job _ _ _ wall result; do
        [[ $result = passed || ${wall/-/0} -gt $UNKNOWN_S ]] || wall=$UNKNOWN_S
        if [ $# = 0 ] || [[ " $* " != *" $job "* && $wall -le $left ]]; then
            echo "$job"
            return
        fi
    done < <(format_table | grep -v '^#' | LC_ALL=C sort --stable -b -k2,2)
}

# Run the stalest jobs until no other job fits the time. Exits as run_jobs does.
run_stalest() {
    local job code status=0 finished=()
    trap 'exit 130' INT
    while job=$(stalest $((ROTATION_S - SECONDS)) "${finished[@]}") && [ -n "$job" ]; do
        set +e # In `if` or `||`, bash would ignore `set -e` inside run_jobs.
        (set -e && run_jobs "$job")
        code=$?
        set -e
        case $code in
            0) ;;
            "$COULD_NOT_RUN") status=$((status ? status : code)) ;;
            *) status=1 ;;
        esac
        finished+=("$job")
    done
    echo "== new rows of $RESULTS"
    for job in "${finished[@]}"; do grep "^$job " "$RESULTS"; done
    exit "$status"
}

# run_parts [--list | stale | NAME...]: run the stalest jobs, the named parts and slices, or all.
run_parts() {
    local named
    if [ "$*" = --list ]; then
        printf '%s\n' "${PARTS[@]}"
        return
    fi
    mapfile -t JOBS < <(jobs_of "${PARTS[@]}")
    COMMIT=$(tested_commit)
    [ "$*" != stale ] || run_stalest
    mapfile -t named < <(jobs_of "$@")
    run_jobs "${named[@]}"
}
