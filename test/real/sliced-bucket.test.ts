import { expect, it, onTestFinished } from 'vitest';
import { mergeThreads } from '../../src/coordinator/aggregation/merge-threads.ts';
import { S3Blobs, s3Options } from '../../src/coordinator/store/s3-blobs.ts';
import { RUN } from '../coordinator/hosted.ts';
import { type TestIsland, trainSliced } from '../island/sliced-run.ts';
import { HAS_S3, startS3 } from '../services/s3.ts';

it.skipIf(!HAS_S3)(
  'full islands exchange all slices through the bucket, and end with the model of a run without slices',
  async () => {
    const server = await startS3();
    onTestFinished(() => server.stop());
    const blobs = new S3Blobs(s3Options('s3://runs', server.environment), RUN, { forMs: 1_000 });
    const origins = new Set<string>();
    const seen = (url: string): string => {
      origins.add(URL.parse(url)?.origin ?? 'the host');
      return url;
    };
    const requests: TestIsland['requests'] = (real) => ({
      put: (url, ...rest) => real.put(seen(url), ...rest),
      get: (url, ...rest) => real.get(seen(url), ...rest),
    });
    const workers = { ...mergeThreads(2, blobs), isRemote: true };
    const [sliced, whole] = [{ slices: true, requests }, { slices: false }];
    const mixed = await trainSliced([sliced, sliced, whole], { change: { blobs }, hosting: { workers } });
    const [expected] = await trainSliced([whole, whole, whole], {});
    expect([...origins]).toEqual([`http://127.0.0.1:${server.port}`]);
    for (const { weights } of mixed)
      expect(Buffer.from(weights.buffer).equals(Buffer.from(expected!.weights.buffer))).toBe(true);
  },
  180_000,
);
