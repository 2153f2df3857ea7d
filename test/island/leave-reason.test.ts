import { describe, expect, it } from 'vitest';
import { leaveReason } from '../../src/island/core/leave-reason.ts';
import { ERROR_CODES, type ErrorCode, HelioError } from '../../src/util/errors.ts';

describe('the leave reason sent to the coordinator', () => {
  const private_ = '/home/anna/diary.txt:7 says "dear diary"';

  it.each((Object.keys(ERROR_CODES) as ErrorCode[]).filter((code) => !code.startsWith('HELIO-4')))(
    '%s reveals the kind of error, but no file name or content',
    (code) => {
      const told = leaveReason(new HelioError(code, private_, `Mend ${private_}.`));
      expect(told).toContain(code);
      expect(told).not.toMatch(/anna|diary/);
    },
  );

  it('an unexpected error reveals no details', () => {
    expect(leaveReason(new TypeError(private_))).toBe('an unexpected internal error; its log has the details');
    expect(leaveReason(private_)).not.toContain('anna');
  });

  it('a protocol error is reported in full', () => {
    expect(leaveReason(new HelioError('HELIO-4004', 'A frame is malformed.', 'Report this.'))).toContain('malformed');
  });
});
