-- The role and the function of auth_query. A second run only sets the password.
BEGIN;
SET LOCAL client_min_messages = warning;
SELECT 'CREATE ROLE pgbouncer' WHERE to_regrole('pgbouncer') IS NULL \gexec
CREATE SCHEMA IF NOT EXISTS pgbouncer;

-- pg_hba.conf cannot tell PgBouncer's clients apart, so the most powerful roles are left out.
CREATE OR REPLACE FUNCTION pgbouncer.password_of(wanted text) RETURNS TABLE (name name, password text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT rolname, rolpassword FROM pg_authid
	WHERE rolname = wanted AND rolcanlogin AND NOT rolsuper AND NOT rolreplication AND coalesce(rolvaliduntil > now(), true)
$$;
REVOKE ALL ON FUNCTION pgbouncer.password_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pgbouncer.password_of TO pgbouncer;
GRANT USAGE ON SCHEMA pgbouncer TO pgbouncer;
GRANT CONNECT ON DATABASE postgres TO pgbouncer;

-- Keep the password out of the server's log and statistics.
SET LOCAL log_statement = none;
SET LOCAL log_min_duration_statement = -1;
SET LOCAL log_min_error_statement = panic;
SET LOCAL pg_stat_statements.track_utility = off;
\getenv password PGBOUNCER_PASSWORD
ALTER ROLE pgbouncer LOGIN PASSWORD :'password';
COMMIT;
\echo The role pgbouncer is ready.
