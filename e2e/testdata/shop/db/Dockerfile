FROM scratch
COPY rootfs/ /
COPY --chown=70:70 db/home/ /var/lib/postgresql/
COPY db/start.sh /start.sh
ENV PATH=/bin PGDATA=/var/lib/postgresql/data
USER postgres
VOLUME /var/lib/postgresql
CMD ["sh", "/start.sh"]
