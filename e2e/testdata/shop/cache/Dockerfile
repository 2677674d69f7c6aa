FROM scratch
COPY rootfs/ /
ENV PATH=/bin
CMD ["redis-server", "--protected-mode", "no", "--save", ""]
