import { s3Options } from '../../store/s3-blobs.ts';
import type { S3Options } from '../../store/s3-client.ts';
import type { Bucket } from './protocol.ts';

/** How a worker reaches the host's bucket: with its own credentials, and the host's address unless it sets one. */
export function s3OptionsOf({ url, endpoint, region }: Bucket, environment: NodeJS.ProcessEnv): S3Options {
  const own = s3Options(url, environment);
  return {
    ...own,
    endpoint: own.endpoint ?? endpoint,
    ...(own.detectRegion === true && region !== undefined && { region, detectRegion: false }),
  };
}
