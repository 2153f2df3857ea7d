/**
 * TensorBoard's event files: TFRecords of `Event` messages. The field numbers are those of `event.proto` and
 * `summary.proto` in tensorboard/compat/proto, and of `plugin_data.proto` in tensorboard/plugins/hparams.
 */
import { ProtobufWriter } from '../../../ml/engine/protobuf.ts';
import type { Entry, Settings } from './history.ts';

type Fields = (writer: ProtobufWriter) => void;

const DT_STRING = 7;
const SESSION_START = 1;

/** TensorBoard reads the files whose names contain `tfevents`, in the order of their names. */
export const eventFileName = (entries: readonly Entry[]): string =>
  `events.out.tfevents.${Math.floor(entries[0]?.atS ?? 0)}.heliotrope`;

/** The bytes of an event file's entry number `index`. They depend on nothing else, so a file can be continued. */
export function encodeEvents(entry: Entry, index: number): Uint8Array {
  const event = (step: number, fields: Fields): Uint8Array => {
    const writer = new ProtobufWriter().double(1, entry.atS).varint(2, step);
    fields(writer);
    return tfRecord(writer.finish());
  };
  // At each start of a session but the first, TensorBoard discards the points from that step on.
  const start = (step: number): Uint8Array => event(step, (w) => w.message(7, (log) => log.varint(1, SESSION_START)));
  const head = index > 0 ? [] : [event(0, (w) => w.string(3, 'brain.Event:2')), start(0)];
  if (entry.kind === 'rollback') return Buffer.concat([...head, start(entry.step + 1)]);
  const values =
    entry.kind === 'settings'
      ? [settingsText(entry.settings), hyperparameters(entry.settings)]
      : Object.entries(entry.values).map(([name, value]) => scalar(tagOf(name), value));
  const summary: Fields = (w) => {
    for (const value of values) w.message(1, value);
  };
  return Buffer.concat([...head, event(entry.step, (w) => w.message(5, summary))]);
}

/** As `rewrite_logs` in transformers. */
const tagOf = (name: string): string => (name.startsWith('eval_') ? `eval/${name.slice(5)}` : `train/${name}`);

const scalar =
  (tag: string, value: number): Fields =>
  (w) =>
    w.string(1, tag).float(2, value);

const forPlugin = (writer: ProtobufWriter, tag: string, plugin: string, content: Fields): ProtobufWriter =>
  writer.string(1, tag).message(9, (metadata) => metadata.message(1, (w) => w.string(1, plugin).message(2, content)));

/** Under the tag of transformers' arguments. TensorBoard renders Markdown, so the lines are indented as code. */
function settingsText(settings: Settings): Fields {
  const text = Object.entries(settings).map(([key, value]) => `    ${key}: ${value.replace(/\s+/g, ' ')}\n`);
  return (w) =>
    forPlugin(w, 'args/text_summary', 'text', () => {}).message(8, (tensor) =>
      tensor.varint(1, DT_STRING).string(8, text.join('')),
    );
}

function hyperparameters(settings: Settings): Fields {
  const sessionStart: Fields = (info) => {
    for (const [key, text] of Object.entries(settings)) {
      const isNumber = Number.isFinite(Number(text)) && String(Number(text)) === text;
      const value: Fields = (w) => (isNumber ? w.double(2, Number(text)) : w.string(3, text));
      info.message(1, (pair) => pair.string(1, key).message(2, value));
    }
  };
  return (w) => forPlugin(w, '_hparams_/session_start_info', 'hparams', (data) => data.message(3, sessionStart));
}

function tfRecord(data: Uint8Array): Uint8Array {
  const record = Buffer.alloc(16 + data.length);
  record.writeBigUInt64LE(BigInt(data.length));
  record.writeUInt32LE(maskedCrc(record.subarray(0, 8)), 8);
  record.set(data, 12);
  record.writeUInt32LE(maskedCrc(data), 12 + data.length);
  return record;
}

/** CRC-32C (Castagnoli). Node has only the CRC-32 of zlib. */
const CRC_TABLE = Uint32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ 0x82f63b78 : crc >>> 1;
  return crc;
});

function maskedCrc(bytes: Uint8Array): number {
  let crc = ~0;
  for (const byte of bytes) crc = CRC_TABLE[(crc ^ byte) & 0xff]! ^ (crc >>> 8);
  crc = ~crc;
  return (((crc >>> 15) | (crc << 17)) + 0xa282ead8) >>> 0;
}
