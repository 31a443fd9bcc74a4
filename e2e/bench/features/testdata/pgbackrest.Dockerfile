ARG NEW
FROM ${NEW}
RUN apt-get update -qq -o Acquire::Check-Valid-Until=false && apt-get install -y -qq --no-install-recommends pgbackrest
