FROM scratch
COPY rootfs/ /
COPY web/ /app/
ENV PATH=/bin
CMD ["sh", "/app/start.sh"]
