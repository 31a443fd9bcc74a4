# Both versions of PostgreSQL. The old image may be of another release of Debian, so its server brings its libraries along.
ARG NEW
ARG OLD
FROM ${OLD} AS old
# Without its provider, PostgreSQL does no JIT, which would need further libraries.
RUN rm -f /usr/lib/postgresql/15/lib/llvmjit.so
RUN mkdir /libraries && ldd /usr/lib/postgresql/*/bin/postgres | awk '$3 ~ /^\// {print $3}' | xargs cp -t /libraries

FROM ${NEW}
COPY --from=old /usr/lib/postgresql/15 /usr/lib/postgresql/15
COPY --from=old /usr/share/postgresql/15 /usr/share/postgresql/15
COPY --from=old /libraries /libraries
RUN echo /libraries >/etc/ld.so.conf.d/zz-last.conf && ldconfig && /usr/lib/postgresql/15/bin/postgres --version
