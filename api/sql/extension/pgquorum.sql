\echo Use "CREATE EXTENSION pgquorum" or "ALTER EXTENSION pgquorum UPDATE" to load this file. \quit

-- Each function sends one statement to PID 1 of its node, which answers in SQL too (package api/sql). They run as a superuser, because
-- others may not use a connection without a password. So each pins its search path, and lets nobody choose where it connects.
--
-- The same file makes the extension and updates it. Who may use a function stays as it is, unless its columns have changed.

CREATE SCHEMA IF NOT EXISTS pgquorum;
GRANT USAGE ON SCHEMA pgquorum TO PUBLIC;
SELECT set_config('pgquorum.had', array(SELECT oid FROM pg_proc WHERE pronamespace = 'pgquorum'::regnamespace)::text, true); -- before an update

-- The library of dblink, without the extension dblink: that one would let everybody connect from this server to others.
CREATE OR REPLACE FUNCTION pgquorum.ask(node text, statement text) RETURNS SETOF record LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_record';

-- How to reach PID 1. Its socket is beside its other files where it has no place in /run. A connection of somebody's session, or a
-- foreign server, that has the name of this text would be taken in its place: so nobody can know how it begins.
CREATE OR REPLACE FUNCTION pgquorum.node() RETURNS text LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT concat('application_name=', gen_random_uuid(), ' port=5432 dbname=pgquorum connect_timeout=5 user=',
        regexp_replace(session_user, '[^A-Za-z0-9_.-]', '?', 'g'), ' host=''/run/pgquorum,', regexp_replace(current_setting('hba_file'), '/[^/]*/[^/]*$', '/run'), '''')
$$;

-- PID 1 refuses a call of more than 40 kB, but only after an argument of any size has been quoted and sent.
CREATE OR REPLACE FUNCTION pgquorum.bounded(argument text) RETURNS text LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF octet_length(argument) > 40960 THEN
        RAISE program_limit_exceeded USING MESSAGE = 'the request is too large: the limit is 40 kB, and 16 kB for a value in the store';
    END IF;
    RETURN argument;
END
$$;

-- Who waits must not keep a snapshot: on a standby, WAL that removes old rows would wait for him. So these are procedures, and commit. They
-- cannot pin their search path, and a database's owner may have set it. So they name the schema of each function, operator and type.
CREATE OR REPLACE PROCEDURE pgquorum.wait_for_primary(timeout interval DEFAULT '30 s') LANGUAGE plpgsql AS $$
DECLARE
    until pg_catalog.timestamptz := pg_catalog.clock_timestamp() OPERATOR(pg_catalog.+) timeout;
BEGIN
    WHILE (SELECT primary_node FROM pgquorum.status()) IS NULL LOOP
        IF pg_catalog.clock_timestamp() OPERATOR(pg_catalog.>=) until THEN
            RAISE 'there is no primary after %', timeout;
        END IF;
        COMMIT;
        PERFORM pg_catalog.pg_sleep(0.05);
    END LOOP;
END
$$;
COMMENT ON PROCEDURE pgquorum.wait_for_primary IS 'wait until there is a primary that serves';

CREATE OR REPLACE PROCEDURE pgquorum.wait_for_lsn(lsn pg_lsn, timeout interval DEFAULT '10 s') LANGUAGE plpgsql AS $$
DECLARE
    until pg_catalog.timestamptz := pg_catalog.clock_timestamp() OPERATOR(pg_catalog.+) timeout;
BEGIN
    WHILE pg_catalog.pg_is_in_recovery() AND pg_catalog.pg_last_wal_replay_lsn() OPERATOR(pg_catalog.<) lsn LOOP
        IF pg_catalog.clock_timestamp() OPERATOR(pg_catalog.>=) until THEN
            RAISE 'this standby has not replayed % after %', lsn, timeout;
        END IF;
        COMMIT;
        PERFORM pg_catalog.pg_sleep(0.001);
    END LOOP;
END
$$;
COMMENT ON PROCEDURE pgquorum.wait_for_lsn IS 'wait until this node shows what was committed up to this place in the WAL';

-- What follows is made from table.go: go test ./api/sql -run TestExtension -rewrite

DO $$
DECLARE
    other regprocedure;
BEGIN
    FOR other IN SELECT p.oid FROM pg_proc p JOIN (VALUES
        ('status', '{cluster,node,version,primary_node,epoch,phase,timeline,leader,paused,lacking,way_out,redundant,one_copy,durability,waits,refuses,forming,decision,rule,backups,upgrade,update}'),
        ('members', '{name,incarnation,role,state,timeline,lsn,lag_bytes,streaming,sync,lease_ms,epoch,linked,version,image,data,task,why_not,trouble,disk_left,wal_kept,host,port}'),
        ('machines', '{node,address}'),
        ('problems', '{code,severity,node,summary,remedy}'),
        ('leader', '{leader}'),
        ('health', '{node,ready,reason}'),
        ('history', '{epoch,primary_node,before,why,down,served,outage_ms,may_lack}'),
        ('events', '{since,index,epoch,at,what,rule,detail,timings,reports}'),
        ('explain', '{epoch,at,what,detail,rule,timings,reports}'),
        ('log_stats', '{node,leads,votes,term,applied}'),
        ('operation', '{id,operation,what,target,state,message,begun,duration_ms}'),
        ('config_status', '{node,version,pending_restart,raised,held,refused,invalid}'),
        ('maintenance', '{restarting,restart_turns,restart_failure,switchover_phase,scheduled_at,scheduled_to}'),
        ('config_show', '{node,name,value,source,pending_restart,in_effect}'),
        ('config_diff', '{name,node,value}'),
        ('config_history', '{version,at,node,how,file,name,old_value,new_value}'),
        ('hba_list', '{node,number,rule,source}'),
        ('backup', '{operation,what,target,state,message,begun,duration_ms}'),
        ('switchover', '{node,operation,what,target,state,message,begun,duration_ms}'),
        ('switchover_at', '{at,node,may_lose_slots,operation,what,target,state,message,begun,duration_ms}'),
        ('switchover_cancel', '{operation,what,target,state,message,begun,duration_ms}'),
        ('failover', '{may_lose_commits,operation,what,target,state,message,begun,duration_ms}'),
        ('pause', '{operation,what,target,state,message,begun,duration_ms}'),
        ('resume', '{operation,what,target,state,message,begun,duration_ms}'),
        ('restart', '{node,operation,what,target,state,message,begun,duration_ms}'),
        ('restart_cancel', '{operation,what,target,state,message,begun,duration_ms}'),
        ('reload', '{operation,what,target,state,message,begun,duration_ms}'),
        ('reinit', '{node,may_lose_commits,operation,what,target,state,message,begun,duration_ms}'),
        ('reinit_stopping_writes', '{node,may_lose_commits,operation,what,target,state,message,begun,duration_ms}'),
        ('rotate_keys', '{finish,operation,what,target,state,message,begun,duration_ms}'),
        ('member_add', '{node,operation,what,target,state,message,begun,duration_ms}'),
        ('member_remove', '{node,operation,what,target,state,message,begun,duration_ms}'),
        ('transaction', '{id,operation,what,target,state,message,begun,duration_ms}'),
        ('config_set', '{name,value,operation,what,target,state,message,begun,duration_ms}'),
        ('config_reset', '{name,node,operation,what,target,state,message,begun,duration_ms}'),
        ('config_rollback', '{version,operation,what,target,state,message,begun,duration_ms}'),
        ('hba_add', '{rule,number,operation,what,target,state,message,begun,duration_ms}'),
        ('hba_remove', '{rule,number,operation,what,target,state,message,begun,duration_ms}'),
        ('store_put', '{key,value,if_version,ttl,version}'),
        ('store_get', '{key,linearizable,value,version,ttl_ms}'),
        ('store_delete', '{key,if_version,version}'),
        ('store_list', '{prefix,linearizable,key,value,version,ttl_ms}')
    ) AS made (name, has) ON p.proname = made.name WHERE pronamespace = 'pgquorum'::regnamespace AND proargnames IS DISTINCT FROM has::text[]
    LOOP
        EXECUTE 'DROP FUNCTION ' || other;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION pgquorum.status()
    RETURNS TABLE (cluster text, node text, version text, primary_node text, epoch bigint, phase text, timeline bigint, leader text, paused boolean, lacking text, way_out text, redundant boolean, one_copy boolean, durability jsonb, waits jsonb, refuses text, forming text, decision text, rule text, backups jsonb, upgrade text, update text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT cluster, node, version, primary_node, epoch, phase, timeline, leader, paused, lacking, way_out, redundant, one_copy, durability, waits, refuses, forming, decision, rule, backups, upgrade, update FROM status()')
        AS t (cluster text, node text, version text, primary_node text, epoch bigint, phase text, timeline bigint, leader text, paused boolean, lacking text, way_out text, redundant boolean, one_copy boolean, durability jsonb, waits jsonb, refuses text, forming text, decision text, rule text, backups jsonb, upgrade text, update text)
$$;
COMMENT ON FUNCTION pgquorum.status IS 'the cluster as this node sees it';

CREATE OR REPLACE FUNCTION pgquorum.members()
    RETURNS TABLE (name text, incarnation text, role text, state text, timeline bigint, lsn pg_lsn, lag_bytes bigint, streaming boolean, sync boolean, lease_ms bigint, epoch bigint, linked boolean, version text, image bigint, data bigint, task text, why_not text, trouble text, disk_left text, wal_kept jsonb, host text, port bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT name, incarnation, role, state, timeline, lsn, lag_bytes, streaming, sync, lease_ms, epoch, linked, version, image, data, task, why_not, trouble, disk_left, wal_kept, host, port FROM members()')
        AS t (name text, incarnation text, role text, state text, timeline bigint, lsn pg_lsn, lag_bytes bigint, streaming boolean, sync boolean, lease_ms bigint, epoch bigint, linked boolean, version text, image bigint, data bigint, task text, why_not text, trouble text, disk_left text, wal_kept jsonb, host text, port bigint)
$$;
COMMENT ON FUNCTION pgquorum.members IS 'all nodes and their problems';

CREATE OR REPLACE FUNCTION pgquorum.machines()
    RETURNS TABLE (node text, address text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT node, address FROM machines()')
        AS t (node text, address text)
$$;
COMMENT ON FUNCTION pgquorum.machines IS 'the address of each node''s machine, if it is known';

CREATE OR REPLACE FUNCTION pgquorum.problems()
    RETURNS TABLE (code text, severity text, node text, summary text, remedy text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT code, severity, node, summary, remedy FROM problems()')
        AS t (code text, severity text, node text, summary text, remedy text)
$$;
COMMENT ON FUNCTION pgquorum.problems IS 'what is wrong with the cluster and its nodes';

CREATE OR REPLACE FUNCTION pgquorum.leader()
    RETURNS TABLE (leader text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT leader FROM leader()')
        AS t (leader text)
$$;
COMMENT ON FUNCTION pgquorum.leader IS 'the raft leader, which need not be the primary';

CREATE OR REPLACE FUNCTION pgquorum.health()
    RETURNS TABLE (node text, ready boolean, reason text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT node, ready, reason FROM health()')
        AS t (node text, ready boolean, reason text)
$$;
COMMENT ON FUNCTION pgquorum.health IS 'whether this node serves or streams, and if not, why';

CREATE OR REPLACE FUNCTION pgquorum.history()
    RETURNS TABLE (epoch bigint, primary_node text, before text, why text, down timestamptz, served timestamptz, outage_ms bigint, may_lack boolean)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT epoch, primary_node, before, why, down, served, outage_ms, may_lack FROM history()')
        AS t (epoch bigint, primary_node text, before text, why text, down timestamptz, served timestamptz, outage_ms bigint, may_lack boolean)
$$;
COMMENT ON FUNCTION pgquorum.history IS 'failovers and switchovers, with cause and outage';

CREATE OR REPLACE FUNCTION pgquorum.events(since bigint DEFAULT 0)
    RETURNS TABLE (index bigint, epoch bigint, at timestamptz, what text, rule text, detail text, timings jsonb, reports jsonb)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT index, epoch, at, what, rule, detail, timings, reports FROM events(%L)', $1))
        AS t (index bigint, epoch bigint, at timestamptz, what text, rule text, detail text, timings jsonb, reports jsonb)
$$;
COMMENT ON FUNCTION pgquorum.events IS 'cluster decisions after this log index';

CREATE OR REPLACE FUNCTION pgquorum.explain(epoch bigint DEFAULT NULL)
    RETURNS TABLE (at timestamptz, what text, detail text, rule text, timings jsonb, reports jsonb)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT at, what, detail, rule, timings, reports FROM explain(%L)', $1))
        AS t (at timestamptz, what text, detail text, rule text, timings jsonb, reports jsonb)
$$;
COMMENT ON FUNCTION pgquorum.explain IS 'the steps of the last failover or switchover, or of that epoch';

CREATE OR REPLACE FUNCTION pgquorum.log_stats()
    RETURNS TABLE (node text, leads boolean, votes boolean, term bigint, applied bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT node, leads, votes, term, applied FROM log_stats()')
        AS t (node text, leads boolean, votes boolean, term bigint, applied bigint)
$$;
COMMENT ON FUNCTION pgquorum.log_stats IS 'the applied raft log index of each node';

CREATE OR REPLACE FUNCTION pgquorum.operation(id text)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM operation(%L)', pgquorum.bounded($1)))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.operation IS 'the state of a command';

CREATE OR REPLACE FUNCTION pgquorum.config_status()
    RETURNS TABLE (node text, version bigint, pending_restart jsonb, raised jsonb, held jsonb, refused boolean, invalid boolean)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT node, version, pending_restart, raised, held, refused, invalid FROM config_status()')
        AS t (node text, version bigint, pending_restart jsonb, raised jsonb, held jsonb, refused boolean, invalid boolean)
$$;
COMMENT ON FUNCTION pgquorum.config_status IS 'the configuration version and pending restarts of each node';

CREATE OR REPLACE FUNCTION pgquorum.maintenance()
    RETURNS TABLE (restarting boolean, restart_turns jsonb, restart_failure text, switchover_phase text, scheduled_at timestamptz, scheduled_to text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT restarting, restart_turns, restart_failure, switchover_phase, scheduled_at, scheduled_to FROM maintenance()')
        AS t (restarting boolean, restart_turns jsonb, restart_failure text, switchover_phase text, scheduled_at timestamptz, scheduled_to text)
$$;
COMMENT ON FUNCTION pgquorum.maintenance IS 'the rolling restart, and the scheduled or running switchover';

CREATE OR REPLACE FUNCTION pgquorum.config_show(node text DEFAULT NULL)
    RETURNS TABLE (name text, value text, source text, pending_restart boolean, in_effect text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT name, value, source, pending_restart, in_effect FROM config_show(%L)', pgquorum.bounded($1)))
        AS t (name text, value text, source text, pending_restart boolean, in_effect text)
$$;
COMMENT ON FUNCTION pgquorum.config_show IS 'the settings of this or another node, with their sources';

CREATE OR REPLACE FUNCTION pgquorum.config_diff()
    RETURNS TABLE (name text, node text, value text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT name, node, value FROM config_diff()')
        AS t (name text, node text, value text)
$$;
COMMENT ON FUNCTION pgquorum.config_diff IS 'the settings and files that differ between nodes';

CREATE OR REPLACE FUNCTION pgquorum.config_history()
    RETURNS TABLE (version bigint, at timestamptz, node text, how text, file text, name text, old_value text, new_value text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT version, at, node, how, file, name, old_value, new_value FROM config_history()')
        AS t (version bigint, at timestamptz, node text, how text, file text, name text, old_value text, new_value text)
$$;
COMMENT ON FUNCTION pgquorum.config_history IS 'the changes in each version of the configuration';

CREATE OR REPLACE FUNCTION pgquorum.hba_list(node text DEFAULT NULL)
    RETURNS TABLE (number bigint, rule text, source text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT number, rule, source FROM hba_list(%L)', pgquorum.bounded($1)))
        AS t (number bigint, rule text, source text)
$$;
COMMENT ON FUNCTION pgquorum.hba_list IS 'the rules in pg_hba.conf of this or another node';

CREATE OR REPLACE FUNCTION pgquorum.backup()
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT operation, what, target, state, message, begun, duration_ms FROM backup()')
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.backup IS 'take a base backup now';

CREATE OR REPLACE FUNCTION pgquorum.switchover(node text DEFAULT NULL)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM switchover(%L)', pgquorum.bounded($1)))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.switchover IS 'switch over to node, or to the best standby';

CREATE OR REPLACE FUNCTION pgquorum.switchover_at(at timestamptz, node text DEFAULT NULL, may_lose_slots boolean DEFAULT false)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM switchover_at(%L, %L, %L)', to_json($1 AT TIME ZONE 'UTC') #>> '{}' || 'Z', pgquorum.bounded($2), $3))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.switchover_at IS 'schedule a switchover';

CREATE OR REPLACE FUNCTION pgquorum.switchover_cancel()
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT operation, what, target, state, message, begun, duration_ms FROM switchover_cancel()')
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.switchover_cancel IS 'cancel the scheduled switchover';

CREATE OR REPLACE FUNCTION pgquorum.failover(may_lose_commits boolean DEFAULT false)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM failover(%L)', $1))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.failover IS 'elect another primary immediately, without a clean shutdown of the old one';

CREATE OR REPLACE FUNCTION pgquorum.pause()
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT operation, what, target, state, message, begun, duration_ms FROM pause()')
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.pause IS 'pause automatic failover: only commands change the primary';

CREATE OR REPLACE FUNCTION pgquorum.resume()
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT operation, what, target, state, message, begun, duration_ms FROM resume()')
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.resume IS 'resume automatic failover';

CREATE OR REPLACE FUNCTION pgquorum.restart(node text DEFAULT NULL)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM restart(%L)', pgquorum.bounded($1)))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.restart IS 'restart Postgres on all nodes, standbys first, or only on node';

CREATE OR REPLACE FUNCTION pgquorum.restart_cancel()
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT operation, what, target, state, message, begun, duration_ms FROM restart_cancel()')
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.restart_cancel IS 'cancel the running restart';

CREATE OR REPLACE FUNCTION pgquorum.reload()
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), 'SELECT operation, what, target, state, message, begun, duration_ms FROM reload()')
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.reload IS 'reload the configuration files of Postgres, and the secret files, on all nodes';

CREATE OR REPLACE FUNCTION pgquorum.reinit(node text, may_lose_commits boolean DEFAULT false)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM reinit(%L, %L)', pgquorum.bounded($1), $2))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.reinit IS 'clone the standby node again';

CREATE OR REPLACE FUNCTION pgquorum.reinit_stopping_writes(node text, may_lose_commits boolean DEFAULT false)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM reinit_stopping_writes(%L, %L)', pgquorum.bounded($1), $2))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.reinit_stopping_writes IS 'clone a standby even if commits have to wait for that';

CREATE OR REPLACE FUNCTION pgquorum.rotate_keys(finish boolean DEFAULT false)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM rotate_keys(%L)', $1))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.rotate_keys IS 'replace the cluster''s certificates and keys without an outage';

CREATE OR REPLACE FUNCTION pgquorum.member_add(node text)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM member_add(%L)', pgquorum.bounded($1)))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.member_add IS 'allow a new node to join as node';

CREATE OR REPLACE FUNCTION pgquorum.member_remove(node text)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM member_remove(%L)', pgquorum.bounded($1)))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.member_remove IS 'remove node, running or not, and keep its data';

CREATE OR REPLACE FUNCTION pgquorum.transaction(id text)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM transaction(%L)', pgquorum.bounded($1)))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.transaction IS 'show whether transaction id committed, even across a failover';

CREATE OR REPLACE FUNCTION pgquorum.config_set(name text, value text)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM config_set(%L, %L)', pgquorum.bounded($1), pgquorum.bounded($2)))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.config_set IS 'change settings on all nodes';

CREATE OR REPLACE FUNCTION pgquorum.config_reset(name text DEFAULT NULL, node text DEFAULT NULL)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM config_reset(%L, %L)', pgquorum.bounded($1), pgquorum.bounded($2)))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.config_reset IS 'remove settings from the cluster''s configuration, or drop a node''s own values';

CREATE OR REPLACE FUNCTION pgquorum.config_rollback(version bigint DEFAULT NULL)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM config_rollback(%L)', $1))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.config_rollback IS 'return to the previous version of the configuration, or to version';

CREATE OR REPLACE FUNCTION pgquorum.hba_add(rule text, number bigint DEFAULT NULL)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM hba_add(%L, %L)', pgquorum.bounded($1), $2))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.hba_add IS 'add a rule to pg_hba.conf on all nodes';

CREATE OR REPLACE FUNCTION pgquorum.hba_remove(rule text DEFAULT NULL, number bigint DEFAULT NULL)
    RETURNS TABLE (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT operation, what, target, state, message, begun, duration_ms FROM hba_remove(%L, %L)', pgquorum.bounded($1), $2))
        AS t (operation text, what text, target text, state text, message text, begun timestamptz, duration_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.hba_remove IS 'remove a rule from pg_hba.conf on all nodes';

CREATE OR REPLACE FUNCTION pgquorum.store_put(key text, value text, if_version bigint DEFAULT -1, ttl interval DEFAULT NULL)
    RETURNS TABLE (version bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT version FROM store_put(%L, %L, %L, %L)', pgquorum.bounded($1), pgquorum.bounded($2), $3, extract(epoch FROM $4) || 's'))
        AS t (version bigint)
$$;
COMMENT ON FUNCTION pgquorum.store_put IS 'set key to value, and show its version';

CREATE OR REPLACE FUNCTION pgquorum.store_get(key text, linearizable boolean DEFAULT false)
    RETURNS TABLE (value text, version bigint, ttl_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT value, version, ttl_ms FROM store_get(%L, %L)', pgquorum.bounded($1), $2))
        AS t (value text, version bigint, ttl_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.store_get IS 'show the value of key';

CREATE OR REPLACE FUNCTION pgquorum.store_delete(key text, if_version bigint DEFAULT -1)
    RETURNS TABLE (version bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT version FROM store_delete(%L, %L)', pgquorum.bounded($1), $2))
        AS t (version bigint)
$$;
COMMENT ON FUNCTION pgquorum.store_delete IS 'delete key';

CREATE OR REPLACE FUNCTION pgquorum.store_list(prefix text DEFAULT '', linearizable boolean DEFAULT false)
    RETURNS TABLE (key text, value text, version bigint, ttl_ms bigint)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM pgquorum.ask(pgquorum.node(), format('SELECT key, value, version, ttl_ms FROM store_list(%L, %L)', pgquorum.bounded($1), $2))
        AS t (key text, value text, version bigint, ttl_ms bigint)
$$;
COMMENT ON FUNCTION pgquorum.store_list IS 'list the keys that begin with prefix: version, key and value';

DO $$
DECLARE
    made record;
    whom regrole;
BEGIN
    FOR made IN SELECT oid::regprocedure AS f, proname = ANY ('{status,members,machines,problems,leader,health,history,events,explain,log_stats,operation,config_status,maintenance}') AS shows FROM pg_proc
        WHERE pronamespace = 'pgquorum'::regnamespace AND prokind = 'f' AND oid <> ALL (current_setting('pgquorum.had')::oid[])
    LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', made.f);
        FOR whom IN SELECT grantee FROM pg_proc, aclexplode(proacl) WHERE oid = made.f AND grantee <> proowner LOOP -- by default privileges
            EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s', made.f, whom);
        END LOOP;
        IF made.shows THEN
            EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO pg_monitor', made.f);
        END IF;
    END LOOP;
END
$$;
