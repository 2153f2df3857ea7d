import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { createPyTorchEngine, embeddedEngineReason } from '../../src/island/node/trainer/pytorch-engine.ts';
import { type Frame, FrameReader, frameHead } from '../../src/ml/pytorch/frames.ts';
import { PythonProcesses } from '../../src/ml/pytorch/python-processes.ts';
import { jobOf } from '../island/training-reference.ts';

/** The parts of the PyTorch engine that need no Python. test/pytorch/engine.test.ts runs the real one. */

describe('frames', () => {
  const frames: Frame[] = [
    { header: { op: 'näive' }, payload: Uint8Array.of(1, 2, 3) },
    { header: {}, payload: new Uint8Array(0) },
    { header: { last: true }, payload: new Uint8Array(0) },
  ];
  const bytes = Buffer.concat(frames.flatMap((frame) => [frameHead(frame), frame.payload]));

  it.each([1, 3, 8, bytes.length])('are reassembled from chunks of %i bytes', (size) => {
    const reader = new FrameReader(100);
    const found: Frame[] = [];
    for (let at = 0; at < bytes.length; at += size) found.push(...reader.push(bytes.subarray(at, at + size)));
    expect(found).toEqual(frames);
  });

  it('are refused above the limit', () => {
    expect(() => [...new FrameReader(10).push(bytes)]).toThrow('too long');
  });
});

describe('starting the PyTorch engine', () => {
  const job = jobOf({ data: 'table', model: { architecture: 'mlp' } });
  const options = { job, sizes: { kind: 'examples', shape: [5], outputs: 3 }, threads: 1 } as const;
  const choice = { kind: 'pytorch', python: 'no-such-python', device: 'cpu' } as const;

  it('names a Python that does not exist', async () => {
    await expect(createPyTorchEngine(choice, options, new Map())).rejects.toMatchObject({
      code: 'HELIO-2003',
      what: expect.stringContaining('no-such-python'),
    });
  });

  it.each([{ gpus: 0 }, { gpus: 1.5 }, { gpus: 2, device: 'cuda:1' }])('refuses %j', async (more) => {
    await expect(createPyTorchEngine({ ...choice, ...more }, options, new Map())).rejects.toMatchObject({
      code: 'HELIO-1006',
    });
  });

  it('refuses DP-SGD, which PyTorch would silently leave out', async () => {
    expect(embeddedEngineReason(job)).toBeUndefined();
    const inner = { ...job.inner, differentialPrivacy: {} as never };
    await expect(createPyTorchEngine(choice, { ...options, job: { ...job, inner } }, new Map())).rejects.toMatchObject({
      code: 'HELIO-4006',
      what: expect.stringContaining('DP-SGD'),
    });
  });

  it.skipIf(process.platform === 'win32')(
    'disconnects a process with the wrong token, and reports its exit',
    async () => {
      const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-token-'));
      onTestFinished(() => rmSync(folder, { recursive: true }));
      const python = path.join(folder, 'python.cjs');
      const hello = frameHead({ header: { token: '0'.repeat(64), rank: 0, pid: 1 }, payload: new Uint8Array(0) });
      const program = `#!${process.execPath}
      const socket = require('node:net').connect(Number.parseInt(process.env.HELIOTROPE_ENGINE), '127.0.0.1');
      socket.write(Buffer.from(${JSON.stringify([...hello])}));
      socket.on('data', () => process.exit(1)).on('close', () => {
        console.error('ValueError: no request came');
        process.exitCode = 7;
      });`;
      writeFileSync(python, program, { mode: 0o755 });
      const processes = new PythonProcesses({ ...choice, python });
      await expect(processes.request({ header: { op: 'create' }, payload: new Uint8Array(0) })).rejects.toMatchObject({
        code: 'HELIO-2005',
        what: 'The PyTorch engine stopped (exit code 7): ValueError: no request came.',
      });
    },
  );
});
