FROM scratch
COPY rootfs/ /
COPY --chown=70:70 empty/ /one/
COPY --chown=70:70 empty/ /two/
COPY *.sh /
ENV PATH=/bin PGHOST=127.0.0.1 PGUSER=postgres
USER postgres
