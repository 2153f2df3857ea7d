/** A quote promises verification only if this server, or its trusted verifier, has the software for the job. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import type { JobQuote } from '../../../src/api/schemas/community.ts';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { verificationPackagesOf } from '../../../src/coordinator/run/verification/host-ability.ts';
import { VERIFIER_PATH, VERSION_HEADER } from '../../../src/coordinator/run/verification/trusted/wire.ts';
import { Grants } from '../../../src/host/auth/grants.ts';
import { VERSION } from '../../../src/util/package.ts';
import { CONVERSATIONS, writeTinyBase } from '../new-run/fixtures.ts';
import { type Caller, type CommunityServer, startCommunity } from './server.ts';

const shared = mkdtempSync(path.join(tmpdir(), 'quoted-verification-'));
const PLAIN = 'model: { base: tiny, lora: {} }\ndata: chats.jsonl\n';
const QUANTIZED = 'model: { base: tiny, lora: {}, quantization: int8 }\ndata: chats.jsonl\n';
let server: CommunityServer;
let alice: Caller;

beforeAll(async () => {
  vi.stubEnv('HELIOTROPE_PYTHON', path.join(shared, 'no-python'));
  writeTinyBase(path.join(shared, 'tiny'));
  writeFileSync(path.join(shared, 'chats.jsonl'), CONVERSATIONS);
  server = await startCommunity({ isFree: true }, { dataRoots: [shared] });
  alice = await server.invite('alice', {});
});
afterAll(async () => {
  await server.close();
  vi.unstubAllEnvs();
  rmSync(shared, { recursive: true });
});

async function verificationOf(file: string): Promise<JobQuote['verification']> {
  const quote = await alice.ask<JobQuote | { pending: string }>('POST', '/v1/quotes', { file });
  return 'pending' in quote ? verificationOf(file) : quote.verification;
}

async function connectVerifier(packages: string, run: string | null = null): Promise<void> {
  const terms = { kind: 'verifier', role: 'viewer', name: 'verifier', run, island: null, forS: 600 } as const;
  const token = new Grants(server.runs).make(terms).secret;
  const headers = { authorization: `Bearer ${token}`, [VERSION_HEADER]: VERSION };
  const response = await fetch(`${server.url}${VERIFIER_PATH}/checks/next?packages=${packages}`, { headers });
  expect(response.status).toBe(204);
}

it('quotes a job that needs PyTorch as unverified, until a verifier for all jobs has it', async () => {
  const unverified = { isVerified: false, reason: expect.stringContaining('need PyTorch') };
  expect(await verificationOf(PLAIN)).toMatchObject({ isVerified: true });
  expect(await verificationOf(QUANTIZED)).toMatchObject(unverified);
  await connectVerifier('');
  await connectVerifier('torch', 'another-run');
  expect(await verificationOf(QUANTIZED)).toMatchObject(unverified);
  await connectVerifier('torch,peft');
  expect(await verificationOf(QUANTIZED)).toMatchObject({ isVerified: true });
});

it.each([
  { parameterCount: 20e6, model: {}, packages: [] },
  { parameterCount: 135e6, model: {}, packages: ['torch', 'bitsandbytes'] },
  { parameterCount: 135e6, model: { quantization: 'none' }, packages: [] },
  { parameterCount: 8e9, model: { quantization: 'none' }, packages: ['torch'] },
  { parameterCount: 20e6, model: { tensors: {} }, packages: ['torch', 'transformers', 'peft'] },
] as const)('needs $packages for $parameterCount parameters with $model', ({ parameterCount, model, packages }) => {
  const plain = resolveRunFile('data: chats.jsonl', 'run.yaml', shared);
  const job = { ...plain, model: { ...plain.model, ...model } };
  expect(verificationPackagesOf({ job, parameterCount, trainedCount: 1e6 })).toEqual(packages);
});
