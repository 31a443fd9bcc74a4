ARG BASE=postgres:15
FROM $BASE
RUN usermod -u 70 postgres && groupmod -g 70 postgres
CMD ["postgres", \
     "-c", "config_file=/etc/postgresql.conf"]
