// SPDX-License-Identifier: Apache-2.0
//
// Stands in for ParadeDB's pg_search: an index named bm25 that stays empty, and the record that each build of one writes into the
// WAL. Before version 0.27 a standby ends there, as with ParadeDB Community.
#include "postgres.h"

#include "access/amapi.h"
#include "access/genam.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xloginsert.h"
#include "access/xlogrecovery.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "utils/selfuncs.h"

PG_MODULE_MAGIC;
PG_FUNCTION_INFO_V1(handler);
void _PG_init(void);

#define MANAGER 137
#define INIT_INDEX 0x10

static void redo(XLogReaderState *record) {
	if (MINOR < 27 && StandbyMode)
		elog(ERROR, "replicas are not supported on community and require paradedb enterprise, which guarantees physical replication safety on standbys.");
}

static void desc(StringInfo buf, XLogReaderState *record) {}

static const char *identify(uint8 info) { return (info & ~XLR_INFO_MASK) == INIT_INDEX ? "INIT_INDEX" : NULL; }

static const RmgrData manager = {.rm_name = "pg_search", .rm_redo = redo, .rm_desc = desc, .rm_identify = identify};

void _PG_init(void) {
	if (!process_shared_preload_libraries_in_progress)
		elog(ERROR, "pg_search must be loaded via shared_preload_libraries");
	RegisterCustomRmgr(MANAGER, &manager);
}

static IndexBuildResult *build(Relation heap, Relation index, IndexInfo *info) {
	char nothing = 0;
	XLogBeginInsert();
	XLogRegisterData(&nothing, sizeof(nothing));
	XLogInsert(MANAGER, INIT_INDEX);
	return palloc0(sizeof(IndexBuildResult));
}

static void build_empty(Relation index) {}

static bool insert(Relation index, Datum *values, bool *isnull, ItemPointer row, Relation heap, IndexUniqueCheck check, bool unchanged, IndexInfo *info) {
	return false;
}

static IndexBulkDeleteResult *bulk_delete(IndexVacuumInfo *info, IndexBulkDeleteResult *stats, IndexBulkDeleteCallback callback, void *state) {
	return stats;
}

static IndexBulkDeleteResult *cleanup(IndexVacuumInfo *info, IndexBulkDeleteResult *stats) { return stats; }

// The planner never takes an index that finds nothing.
static void cost(PlannerInfo *root, IndexPath *path, double loops, Cost *startup, Cost *total, Selectivity *selectivity, double *correlation, double *pages) {
	*startup = *total = 1.0e10;
	*selectivity = 1;
	*correlation = 0;
	*pages = 1;
}

static bytea *options(Datum reloptions, bool validate) { return NULL; }

static bool validate(Oid opclass) { return true; }

static IndexScanDesc begin_scan(Relation index, int keys, int orders) { return RelationGetIndexScan(index, keys, orders); }

static void rescan(IndexScanDesc scan, ScanKey keys, int nkeys, ScanKey orders, int norders) {}

static bool next(IndexScanDesc scan, ScanDirection direction) { return false; }

static void end_scan(IndexScanDesc scan) {}

Datum handler(PG_FUNCTION_ARGS) {
	IndexAmRoutine *am = makeNode(IndexAmRoutine);
	am->amcanmulticol = true;
	am->amkeytype = InvalidOid;
	am->ambuild = build;
	am->ambuildempty = build_empty;
	am->aminsert = insert;
	am->ambulkdelete = bulk_delete;
	am->amvacuumcleanup = cleanup;
	am->amcostestimate = cost;
	am->amoptions = options;
	am->amvalidate = validate;
	am->ambeginscan = begin_scan;
	am->amrescan = rescan;
	am->amgettuple = next;
	am->amendscan = end_scan;
	PG_RETURN_POINTER(am);
}
