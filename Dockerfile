# Builds all images for compose.yaml. PACKAGE names a workspace member, and its image contains only
# that member and its dependencies.
#
#   docker build --build-arg PACKAGE=roost-proplet --tag roost-proplet .
#   docker build --target broker --tag roost-broker .

# Base layers shared by all images. Debian's Python is smaller than the official `python` image.
FROM debian:bookworm-slim AS python
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates python3 \
    && rm -rf /var/lib/apt/lists/*

FROM python AS build
# hadolint ignore=DL3008
RUN apt-get update && apt-get install --yes --no-install-recommends binutils python3-pip
RUN pip install --break-system-packages --no-cache-dir "uv>=0.9.8,<1"
# Compile bytecode at build time, because the containers' file systems are read-only.
ENV UV_PROJECT_ENVIRONMENT=/opt/roost \
    UV_PYTHON=/usr/bin/python3.11 \
    UV_PYTHON_DOWNLOADS=never \
    UV_COMPILE_BYTECODE=1 \
    UV_LINK_MODE=copy
WORKDIR /src
COPY . .
ARG PACKAGE=roost-cli
# Proplets never use external storage. They need the guests' purposes and digests, but not the guests.
RUN --mount=type=cache,target=/root/.cache/uv \
    uv sync --frozen --no-default-groups --no-editable --package "$PACKAGE" \
    $([ "$PACKAGE" = roost-proplet ] || echo --package roost-chassis --extra alerts --extra postgresql --extra s3) \
    && if [ "$PACKAGE" = roost-proplet ]; then \
       install -D --mode=644 --target-directory="$(echo /opt/roost/lib/python3.*/site-packages/roost)/client_wasm" \
       client-wasm/src/roost/client_wasm/purposes.toml client-wasm/src/roost/client_wasm/*.sha256; fi
# Remove the libraries' tests, stubs, headers, static archives and debug symbols. The shared libraries
# of NumPy and psycopg were patched after linking, and `strip` breaks them.
RUN find /opt/roost -depth \( -type d -name tests -o -name "*.pyi" -o -name "*.h" -o -name "*.a" \) -exec rm -r {} + \
    && find /opt/roost -name "*.so" -not -path "*/numpy*" -not -path "*/psycopg*" -exec strip --strip-unneeded {} +

# Debian's mosquitto, the version that Roost is tested with.
FROM debian:bookworm-slim AS broker
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends mosquitto mosquitto-clients \
    && rm -rf /var/lib/apt/lists/* \
    && install --directory --mode=700 --owner=10001 --group=10001 /roost/broker /roost/broker/store
COPY deploy/with-reload /usr/local/bin/
USER 10001:10001
CMD ["with-reload", "/roost/broker", "mosquitto", "-c", "/roost/broker/mosquitto.conf"]

FROM python AS roost
# A new volume inherits the owner and contents of its mount point. The `site` volume needs a `store`
# directory, because the broker mounts `site` read-only and another volume at that path.
RUN groupadd --gid 10001 roost \
    && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /tmp roost \
    && install --directory --mode=700 --owner=10001 --group=10001 \
       /roost/broker /roost/broker/store \
       /roost/broker/authority /roost/broker/services /roost/broker/people \
       /roost/broker/invites /roost/manager /roost/model-server /roost/coordinator /roost/sum-server \
       /roost/dashboard /roost/ios-bridge /roost/operator \
       /roost/images /roost/data \
       /roost/proplets/proplet-1 /roost/proplets/proplet-2 /roost/proplets/proplet-3
COPY deploy/with-settings deploy/set-up deploy/operate /usr/local/bin/
COPY --from=build /opt/roost /opt/roost
ENV PATH=/opt/roost/bin:/usr/local/bin:/usr/bin:/bin \
    PYTHONUNBUFFERED=1
USER 10001:10001
ENTRYPOINT ["with-settings"]
CMD ["roost", "--help"]
