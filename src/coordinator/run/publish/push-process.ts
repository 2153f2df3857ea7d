/** Child process that uploads a model. The Hub's client hashes gigabytes, which would block the host. */

import { supersededBy, type Upload, uploadTarget, uploadToHub } from '../../../data/hub/upload.ts';
import { answerParent } from '../../../util/background-process.ts';

export interface PushRequest extends Pick<Upload, 'files' | 'title' | 'isPublic'> {
  readonly repo: string;
}

// The token is read anew for each push, so a new login needs no restart of the host.
answerParent(async ({ repo, ...upload }: PushRequest) =>
  uploadToHub(uploadTarget(repo, process.env), { ...upload, supersedes: supersededBy(upload.files), say: () => {} }),
);
