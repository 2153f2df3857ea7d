/**
 * Finds the durations in an Arrow schema. Parquet has no type for them, so pyarrow, pandas and Polars store plain
 * integers and add their Arrow schema to the footer. It is a FlatBuffers message: see Message.fbs and Schema.fbs in
 * Apache Arrow's `format` folder, which define the numbers below.
 */

export type TimeUnit = 's' | 'ms' | 'us' | 'ns';

const FIELD_NUMBERS = { header: 2, fields: 1, name: 0, typeTag: 2, type: 3, unit: 0 } as const;
const DURATION_TAG = 18;
const UNITS = ['s', 'ms', 'us', 'ns'] as const;
/** FlatBuffers omits a field that has its default value. */
const DEFAULT_UNIT = 'ms';

/**
 * @param base64 the value of `ARROW:schema`
 * @returns the unit of each top-level column of durations
 * @throws RangeError if the schema is damaged
 */
export function durationUnits(base64: string): ReadonlyMap<string, TimeUnit | undefined> {
  const bytes = Buffer.from(base64, 'base64');
  const follow = (at: number): number => at + bytes.readUInt32LE(at);
  /** The position of a table's field; NaN, which no read accepts, if the table omits it. */
  const field = (table: number, name: keyof typeof FIELD_NUMBERS): number => {
    const [offsets, at] = [table - bytes.readInt32LE(table), 4 + 2 * FIELD_NUMBERS[name]];
    return table + ((at < bytes.readUInt16LE(offsets) && bytes.readUInt16LE(offsets + at)) || Number.NaN);
  };
  // The message follows its length and, since Arrow 0.15, a marker.
  const message = follow(bytes.readInt32LE(0) === -1 ? 8 : 4);
  const columns = follow(field(follow(field(message, 'header')), 'fields'));
  const units = new Map<string, TimeUnit | undefined>();
  for (let i = 1; i <= bytes.readUInt32LE(columns); i++) {
    const column = follow(columns + 4 * i);
    if (bytes.readUInt8(field(column, 'typeTag')) !== DURATION_TAG) continue;
    const [name, unit] = [follow(field(column, 'name')), field(follow(field(column, 'type')), 'unit')];
    units.set(
      bytes.toString('utf8', name + 4, name + 4 + bytes.readUInt32LE(name)),
      Number.isNaN(unit) ? DEFAULT_UNIT : UNITS[bytes.readUInt16LE(unit)],
    );
  }
  return units;
}
