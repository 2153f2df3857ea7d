import { gunzipSync, gzipSync } from 'node:zlib';
import type { ExampleSet } from '../../../src/data/examples.ts';
import { cutExamples, cutText } from '../../../src/data/preparation/cut-shard.ts';
import { idOf, isMasked, MASKED, streamOf } from '../../../src/data/token-stream.ts';
import { codecFor } from '../../../src/exchange/outer/codecs/index.ts';
import type { Fragment } from '../../../src/exchange/outer/fragments/fragments.ts';
import { type CodecName, NUMBER_CODECS } from '../../../src/exchange/protocol/codec-names.ts';
import { type Content, encodeFrames, FrameAssembler, joined } from '../../../src/exchange/protocol/frame.ts';
import { contentHash, PIECE_BYTES } from '../../../src/exchange/protocol/hash.ts';
import { helloText, identityFromPem, updateText } from '../../../src/exchange/protocol/identity.ts';
import {
  type Invitation,
  type InvitationLink,
  readLink,
  signInvitation,
  writeLink,
} from '../../../src/exchange/protocol/invitation.ts';
import {
  coordinatorMessageSchema,
  islandMessageSchema,
  parseMessage,
} from '../../../src/exchange/protocol/messages.ts';
import { type Receipt, receiptText } from '../../../src/exchange/protocol/receipts.ts';
import { sliceHash, slicesHash } from '../../../src/exchange/protocol/slices.ts';
import { batchVectors } from './batch-vectors.ts';
import { butterfly } from './butterfly-vectors.ts';
import { exchange, factored } from './exchange-vectors.ts';
import { privacy } from './privacy-vectors.ts';
import { secureSum } from './secure-sum-vectors.ts';

/** Generates the test vectors for islands in other languages. Bytes are in hexadecimal. */

/** The secret key of RFC 8032, section 7.1, test 1, in PKCS #8. */
export const TEST_KEY = `-----BEGIN PRIVATE KEY-----
${Buffer.from('302e020100300506032b6570042204209d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60', 'hex').toString('base64')}
-----END PRIVATE KEY-----`;

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
/** Byte i is 7 · i modulo 256. */
const pattern = (length: number): Uint8Array => Uint8Array.from({ length }, (_, i) => 7 * i);

export async function vectors(): Promise<Readonly<Record<string, unknown>>> {
  return {
    hashes: await hashes(),
    signatures: await signatures(),
    links: await links(),
    messages: messages(),
    frames: await frames(),
    codecs: codecs(),
    exchange: exchange(),
    data: data(),
    batches: await batchVectors(),
    'secure-sum': secureSum(),
    privacy: await privacy(),
    butterfly: await butterfly(TEST_KEY),
  };
}

const hashes = async () => ({
  about:
    'The hash of a payload: SHA-256 over the SHA-256s of its pieces of 1,048,576 bytes. Byte i of a payload is 7 i mod 256.',
  payloads: await Promise.all(
    [0, 1, 255, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES + 17].map(async (bytes) => ({
      bytes,
      hash: await contentHash(pattern(bytes)),
    })),
  ),
});

const UPDATE = {
  fragment: 0,
  version: 3,
  round: 4,
  steps: 20,
  tokens: 20_480,
  form: 'parameters',
  codec: 'f32',
} as const;
const RUN = 'demo-00000000';

async function signatures() {
  const identity = await identityFromPem(TEST_KEY);
  const hash = await contentHash(new Uint8Array(Float32Array.of(1, -2).buffer));
  const invitation: Invitation = { run: RUN, role: 'island', id: 'abc', expiresAt: 1_800_000_000, uses: 3 };
  const texts = {
    hello: helloText('bm9uY2Utbm9uY2Utbm9uY2Utbm9u', RUN, 'attic'),
    update: updateText(RUN, UPDATE, hash),
  };
  const receipt: Receipt = {
    run: RUN,
    island: 'attic',
    key: identity.publicKey,
    fragment: 0,
    version: 3,
    merged: 4,
    round: 4,
    steps: 20,
    tokens: 20_480,
    share: 0.25,
    hash,
    atS: 1_800_000_000,
    handedIn: await identity.sign(texts.update),
    claimed: { steps: UPDATE.steps, tokens: UPDATE.tokens, form: UPDATE.form, codec: UPDATE.codec },
  };
  const sliceHashes = await Promise.all(
    [1, -2].map((value) => sliceHash(new Uint8Array(Float32Array.of(value).buffer))),
  );
  const signed = async (text: string) => ({ text, signature: await identity.sign(text) });
  return {
    about: 'Ed25519 (RFC 8032) of UTF-8 texts, with the secret key of RFC 8032, section 7.1, test 1.',
    secretKey: '9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60',
    key: identity.publicKey,
    hello: await signed(texts.hello),
    update: { update: UPDATE, hash, ...(await signed(texts.update)) },
    slices: { about: 'The float32 slices (1) and (-2).', hashes: sliceHashes, hash: await slicesHash(sliceHashes) },
    receipt: { receipt, ...(await signed(receiptText(receipt))) },
    invitation: { invitation, text: await signInvitation(invitation, identity) },
    numbers: {
      about:
        'How numbers that are not whole are written in a signed text: as ECMAScript does (ECMA-262, Number::toString).',
      written: [0.25, 1 / 3, 0.1 + 0.2, 0.000001, 1.5e-7, 1e-7].map((number) => ({ number, text: String(number) })),
    },
  };
}

async function links() {
  const identity = await identityFromPem(TEST_KEY);
  const invitation = await signInvitation(
    { run: RUN, role: 'island', id: 'abc', expiresAt: 1_800_000_000, uses: 3 },
    identity,
  );
  const link: InvitationLink = {
    addresses: ['10.0.0.7:7420', '[fd00::7]:7420', 'train.example.org:443'],
    run: 'demo',
    secure: true,
    fingerprint: 'ab'.repeat(32),
    invitation,
  };
  const whole = writeLink(link);
  const written = [
    whole,
    writeLink({ ...link, invitation: null }),
    writeLink({ ...link, addresses: ['[::1]:7420'], run: undefined, secure: false, fingerprint: undefined }),
    'http://10.0.0.7:7420/join',
    'https://train.example.org/join/demo',
  ];
  return {
    about: 'Invitation links and what they say; and texts that are none, or were cut short.',
    whole: written.map((text) => {
      const { run = null, fingerprint = null, ...said } = readLink(text);
      return { text, link: { ...said, run, fingerprint } };
    }),
    refused: checked(
      [
        '',
        'amber',
        'ws://10.0.0.7:7420/join',
        'http://10.0.0.7:7420/other',
        'http://10.0.0.7:7420/join/../demo',
        'http://10.0.0.7:99999/join',
        'https://10.0.0.7:7420/join#fingerprint=1&invitation=none',
        ...['at=', '&at=', 'fingerprint=', '&invitation=', '.'].map((end) => whole.slice(0, whole.indexOf(end) + 9)),
        whole.slice(0, -1),
      ],
      readLink,
    ),
  };
}

/** Checks that this implementation also rejects each text. */
function checked(texts: readonly string[], read: (text: string) => unknown): readonly string[] {
  for (const text of texts) {
    let taken: unknown;
    try {
      taken = read(text);
    } catch {
      continue;
    }
    throw new Error(`it is taken: ${text} as ${JSON.stringify(taken)}`);
  }
  return texts;
}

/** Control messages that a peer may send in addition to those in the recorded sessions. */
function messages() {
  const ofCoordinator = (text: string) => parseMessage(coordinatorMessageSchema, text);
  const ofIsland = (text: string) => parseMessage(islandMessageSchema, text);
  const welcome = (change: object): string =>
    JSON.stringify({
      kind: 'welcome',
      run: RUN,
      job: { name: 'demo', later: { x: 1 } },
      manifest: { tensors: [{ name: 'w', shape: [2, 3], role: 'other', fragment: 0, offset: 0 }] },
      hostKey: 'A'.repeat(43),
      data: { kind: 'private' },
      shard: { index: 0, count: 1 },
      fragments: [0],
      restore: null,
      beginnings: [],
      ...change,
    });
  const tensor = (change: object): string =>
    welcome({ manifest: { tensors: [{ name: 'w', shape: [2], role: 'other', fragment: 0, offset: 0, ...change }] } });
  const beginning = { hash: 'ab'.repeat(32), bytes: 1 };
  const common = [
    '',
    '{',
    'NaN',
    'null',
    '7',
    '[]',
    '{}',
    '{"kind":7}',
    '{"kind":""}',
    '{"kind":"Pull"}',
    '{"kind":"a b"}',
  ];
  const taken = (texts: readonly string[], read: (text: string) => unknown) =>
    texts.map((text) => ({ text, message: read(text) ?? null }));
  return {
    about:
      'What is taken, without the fields that this version does not know, or null where it passes over the whole message; and what is refused.',
    coordinator: {
      taken: taken(
        [
          welcome({}),
          welcome({ data: { kind: 'delivered', path: '/v1/runs/demo/data', token: 'a-token-of-this-island' } }),
          '{"kind":"alive","later":{"x":[1]}}',
          '{"kind":"pull","fragment":3,"version":5.0}',
          '{"kind":"standing","state":"of-2030","reason":"of-2030","next":{"what":"Wait.","atS":null},"fix":null}',
          '{"kind":"refused","code":"HELIO-4003","what":"The run is full.","remedy":"Wait.","retryAfterS":2.5}',
          '{"kind":"handshake-of-2030","x":{}}',
        ],
        ofCoordinator,
      ),
      refused: checked(
        [
          ...common,
          '{"kind":"pull","version":5}',
          '{"kind":"pull","fragment":-1,"version":5}',
          '{"kind":"pull","fragment":0.5,"version":5}',
          '{"kind":"pull","fragment":"0","version":5}',
          '{"kind":"pull","fragment":true,"version":5}',
          '{"kind":"pull","fragment":0,"version":9007199254740992}',
          '{"kind":"pull","fragment":1000,"version":5}',
          `{"kind":"challenge","protocol":7,"oldest":7,"nonce":"short","run":"${RUN}"}`,
          `{"kind":"challenge","protocol":7,"oldest":7,"nonce":"${'x'.repeat(32)}","run":"../other"}`,
          '{"kind":"admitted","protocol":7,"capabilities":[],"run":"r","leaseS":0}',
          '{"kind":"admitted","protocol":7,"capabilities":[],"run":"r","leaseS":1e999}',
          '{"kind":"stop","reason":"because"}',
          '{"kind":"checkpoint","checkpoint":"../../etc"}',
          `{"kind":"refused","code":"HELIO-4003","what":"${'x'.repeat(2_001)}","remedy":""}`,
          welcome({ hostKey: undefined }),
          welcome({ manifest: { tensors: [] } }),
          welcome({ data: { kind: 'of-2030' } }),
          welcome({ data: { kind: 'delivered', path: '//elsewhere', token: 'a-token-of-this-island' } }),
          welcome({ restore: 7 }),
          welcome({ beginnings: Array.from({ length: 9 }, () => beginning) }),
          welcome({ beginnings: [{ ...beginning, bytes: 0 }] }),
          tensor({ shape: [2, 0] }),
          tensor({ shape: Array.from({ length: 9 }, () => 1) }),
          tensor({ role: 'head' }),
          tensor({ name: '' }),
        ],
        ofCoordinator,
      ),
    },
    island: {
      taken: taken(
        [
          '{"kind":"resume","run":null,"holds":[],"beginnings":[],"later":1}',
          '{"kind":"leaving","reason":"stopped by its owner"}',
          '{"kind":"handshake-of-2030"}',
        ],
        ofIsland,
      ),
      refused: checked(
        [
          ...common,
          '{"kind":"due","fragment":0,"version":0,"slackMs":-1}',
          '{"kind":"evaluated","evaluation":1,"part":0,"lossSum":1e999,"tokens":1}',
          '{"kind":"saved","checkpoint":"../x"}',
          `{"kind":"resume","run":null,"holds":[],"beginnings":${JSON.stringify(Array.from({ length: 9 }, () => beginning))}}`,
          `{"kind":"leaving","reason":"${'x'.repeat(2_001)}"}`,
        ],
        ofIsland,
      ),
    },
  };
}

async function frames() {
  const identity = await identityFromPem(TEST_KEY);
  const payload = new Uint8Array(Float32Array.of(1, -2).buffer);
  const hash = await contentHash(payload);
  const signature = await identity.sign(updateText(RUN, UPDATE, hash));
  const small = async (content: Content, bytes: Uint8Array) => ({
    content,
    payload: hex(bytes),
    frames: [...encodeFrames({ content, payload: bytes, hash: await contentHash(bytes) })].map((f) => hex(joined(f))),
  });
  const long = pattern(2 * PIECE_BYTES + 3);
  const packed = { content: { kind: 'base' } as const, payload: long, hash: await contentHash(long) };
  return {
    about: 'Whole frames. Of long payloads only the heads are given: byte i of the payload is 7 i mod 256.',
    whole: [
      await small({ kind: 'contribution', ...UPDATE, signature }, payload),
      await small(
        { kind: 'merged', fragment: 0, version: 4, runStep: 40, form: 'update', codec: 'int8' },
        Uint8Array.of(1, 2, 3),
      ),
      await small({ kind: 'global', fragment: 0, version: 4, runStep: 40 }, payload),
      await small({ kind: 'preparation' }, new TextEncoder().encode('{}')),
      await small({ kind: 'base' }, new Uint8Array()),
    ],
    heads: { bytes: long.length, heads: [...encodeFrames(packed)].map(({ head }) => hex(head)) },
    from: { at: PIECE_BYTES, heads: [...encodeFrames(packed, PIECE_BYTES)].map(({ head }) => hex(head)) },
    refused: await refusedFrames(payload, hash),
  };
}

/** Invalid frame sequences, each for a new connection. */
async function refusedFrames(payload: Uint8Array, hash: string) {
  const good = { content: { kind: 'preparation' }, totalBytes: payload.length, offset: 0, hash };
  const frame = (header: unknown, piece = payload, prefix = '48454c4902000000'): Buffer => {
    const text = Buffer.from(typeof header === 'string' ? header : JSON.stringify(header));
    const length = Buffer.alloc(4);
    length.writeUInt32LE(text.length);
    return Buffer.concat([Buffer.from(prefix, 'hex'), length, text, piece]);
  };
  const whole = frame(good);
  const refused: Readonly<Record<string, Uint8Array>> = {
    'no bytes': new Uint8Array(),
    'another magic': frame(good, payload, '48454c4a02000000'),
    'another version': frame(good, payload, '48454c4901000000'),
    'a header that is cut off': whole.subarray(0, 40),
    'a header that is longer than 4,096 bytes': frame({ ...good, later: 'x'.repeat(4_096) }),
    'a header that is no JSON': frame('{'),
    'a content that is not known': frame({ ...good, content: { kind: 'of-2030' } }),
    'a negative fragment': frame({ ...good, content: { kind: 'global', fragment: -1, version: 0, runStep: 0 } }),
    'a codec that is not known': frame({
      ...good,
      content: { kind: 'merged', fragment: 0, version: 1, runStep: 5, form: 'update', codec: 'int3' },
    }),
    'a hash in capitals': frame({ ...good, hash: hash.toUpperCase() }),
    'a payload of more than 2^43 bytes': frame({ ...good, totalBytes: 2 ** 43 + 1 }),
    'a piece that is cut short': whole.subarray(0, -1),
    'a piece that is too long': frame({ ...good, totalBytes: payload.length - 1 }),
    'a piece that does not begin where one is expected': frame({ ...good, offset: 4, totalBytes: 12 }),
    'one flipped bit': frame(good, payload.with(0, payload[0]! ^ 1)),
  };
  for (const [what, bytes] of Object.entries(refused)) {
    const taken = await (async () => new FrameAssembler({ most: 2 ** 43 }).accept(bytes))().catch(() => 'refused');
    if (taken !== 'refused') throw new Error(`${what} is taken`);
  }
  return Object.entries(refused).map(([what, bytes]) => ({ what, frame: hex(bytes) }));
}

function codecs() {
  const numbers = [1, -0.5, 0.3, 0, -0.01, 0.75];
  const longer = Array.from({ length: 600 }, (_, i) => Math.fround(Math.sin(i * i) / (1 + (i % 17))));
  const matrix = Array.from({ length: 36 }, (_, i) => (1 + Math.floor(i / 6)) * ((i % 6) - 2));
  const whole = (elements: number, rows: number): Fragment => ({
    index: 0,
    elements,
    tensors: [{ name: 'w', elements, rows, role: 'other' }],
  });
  const bytesOf = (name: CodecName, values: readonly number[], rows = 1): string => {
    const codec = codecFor(name, whole(values.length, rows));
    const zeros = new Float32Array(values.length);
    const memory = new Float32Array(codec.memoryElements);
    const update = {
      parameters: Float32Array.from(values),
      base: zeros,
      residual: zeros.slice(),
      sign: 1,
      memory,
    } as const;
    return hex(codec.send(update).payload);
  };
  const names: readonly CodecName[] = [...NUMBER_CODECS, 'top-1/3+int4', 'top-1/64+int8'];
  return {
    about:
      'Numbers (singles) and their bytes in each codec, with nothing left over before. The 6 × 6 matrix is (1 + row) (column − 2). `factored` is a payload of tensors with these shapes, and the SHA-256 of the singles that it is read as.',
    vectors: [numbers, longer].map((values) => ({
      values,
      bytes: Object.fromEntries(names.map((name) => [name, bytesOf(name, values)])),
    })),
    matrix: { rows: 6, values: matrix, bytes: { 'low-rank-1+int8': bytesOf('low-rank-1+int8', matrix, 6) } },
    factored: factored(),
  };
}

/**
 * The data that a coordinator delivers for a short text and a four-row table. Uses gzip without compression, so that
 * every gzip implementation gives the same bytes.
 */
function data() {
  const sinkOf = (pieces: Record<string, string>) => ({
    put(hash: string, packed: Uint8Array): void {
      pieces[hash] = hex(gzipSync(gunzipSync(packed), { level: 0 }));
    },
  });
  const [ofText, ofRows]: [Record<string, string>, Record<string, string>] = [{}, {}];
  const tokens = Uint32Array.of(5, MASKED + 6, 7, 1_023, 0, 8, 9, 0);
  const set: ExampleSet = {
    count: 4,
    shape: [2],
    outputs: 3,
    features: Float32Array.of(0, 0.5, 1, -1, 2, 0.25, -3, 8),
    targets: BigInt64Array.of(0n, 1n, 2n, 1n),
  };
  return {
    about:
      'Answers to GET training, and the pieces that they name, each by the SHA-256 of what gzip has packed. `tokens` and `rows` are what is in them.',
    text: {
      index: cutText({ tokens: streamOf(tokens), documents: Float64Array.of(0, 5) }, 1_024, false, sinkOf(ofText)),
      pieces: ofText,
      tokens: Array.from(tokens, (token) => ({ id: idOf(token), counts: !isMasked(token) })),
      documents: [0, 5],
    },
    examples: {
      index: cutExamples(set, Uint32Array.of(0, 1, 2, 3), null, sinkOf(ofRows)),
      pieces: ofRows,
      rows: [0, 1, 2, 3].map((row) => ({
        features: [...set.features.subarray(2 * row, 2 * row + 2)],
        class: Number(set.targets[row]),
      })),
    },
  };
}
