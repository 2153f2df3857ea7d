import { pyTorchReason } from '../../protocol/run-file/requirements.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';

/** @param job a prepared job @throws HelioError HELIO-1001 if it combines features that no single engine has */
export function requireTrainableJob(job: Job): void {
  const reason = pyTorchReason(job);
  if (reason === undefined || job.inner.differentialPrivacy === undefined) return;
  throw new HelioError(
    'HELIO-1001',
    `inner.differentialPrivacy (DP-SGD) needs the embedded engine, but ${reason}, which needs PyTorch.`,
    'Remove one of the two. outer.differentialPrivacy, which protects whole islands, works with either engine.',
  );
}
