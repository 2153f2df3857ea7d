/** Limits of POST /v1/runs/{run}/predict-table. The dashboard imports this module, so it imports nothing. */

export const MAX_TABLE_BYTES = 16 * 2 ** 20;
export const PREVIEW_ROWS = 10;
/** A preview shows at most this many added columns, and as many input columns. */
export const PREVIEW_COLUMNS = 30;
