# An image that runs a node, or any other command of `assent`. In the folder of the repository:
#   docker build --tag assent --file deploy/container/Dockerfile .

FROM python:3.13-slim AS build
WORKDIR /source
COPY LICENSE README.md pyproject.toml setup.cfg setup.py ./
COPY actors actors
COPY raft raft
COPY kvstore kvstore
COPY assentd assentd
RUN python -m venv /opt/assent && /opt/assent/bin/pip install --no-cache-dir '.[bcrypt,encryption,http,s3]'

FROM python:3.13-slim
COPY --from=build /opt/assent /opt/assent
RUN useradd --uid 10001 --no-create-home assent && install --directory --mode 0700 --owner assent /data
USER 10001
VOLUME /data
ENV PATH=/opt/assent/bin:$PATH \
    ASSENT_DATA_DIR=/data \
    ASSENT_CLIENT=tcp://0.0.0.0:7001 \
    ASSENT_WATCH=tcp://0.0.0.0:7201 \
    ASSENT_HTTP=127.0.0.1:7301
EXPOSE 7001 7101 7201 7301
# The check asks its own container, so the name in a certificate does not matter.
HEALTHCHECK --interval=10s --timeout=10s --start-period=1h --retries=6 CMD ["python", "-c", "\
import http.client as web, os, ssl; \
tls = ssl.create_default_context(); tls.check_hostname = False; tls.verify_mode = ssl.CERT_NONE; \
address, has_tls = os.environ['ASSENT_HTTP'], os.environ.get('ASSENT_HTTP_TLS_CERT'); \
asked = web.HTTPSConnection(address, timeout=9, context=tls) if has_tls else web.HTTPConnection(address, timeout=9); \
asked.request('GET', '/livez'); \
raise SystemExit(asked.getresponse().status != 200)"]
ENTRYPOINT ["assent"]
CMD ["node"]
