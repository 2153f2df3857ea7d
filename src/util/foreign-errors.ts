/**
 * Converts the errors of other programs to codes. These programs report the listed cases only as text, so this table is
 * the one place that depends on their wording. Heliotrope's own errors and notices are never recognized by text.
 */

const PATTERNS = {
  v8: { 'out-of-memory': /Array buffer allocation failed|WebAssembly\.\w+\(\): (?:could not allocate|Out of memory)/ },
  fetch: { 'invalid-url': /Invalid URL|Failed to parse/ },
  // Node reports all of these as EPROTO.
  openssl: { 'not-tls': /wrong version number|packet length too long|unexpected message/i },
  onnxruntime: {
    'no-webgpu-adapter': /Failed to get a WebGPU adapter/,
    'sequence-output': /^Non tensor type is temporarily not supported/,
  },
  // libjpeg fills in missing pixels with gray, and only warns.
  libjpeg: { 'lost-pixels': /premature end|bad huffman|bad arithmetic|instead of RST/i },
  'node-postgres': { 'authentication-or-tls': /SASL|SSL|password|certificate/i },
  'postgres-tls': { refused: /does not support SSL|pg_hba\.conf/ },
  'postgres-advice': { tls: /certificate|encryption|SSL/ },
  hub: { 'invalid-token': /^Invalid credentials/, 'storage-full': /storage (limit|quota|space|patterns)/i },
  uv: { 'disk-full': /No space left|not enough space|quota exceeded/i },
  python: { 'missing-dll': /WinError (126|1114)/ },
  'python-output': { crash: /^(Fatal Python error|Windows fatal|\w+Error)|\(SIG\w+\)/ },
  // torchrun names the signal that ended a rank only in its output.
  'process-exit': { killed: /SIGKILL/ },
  // Its exit status is 0 also if a GPU refuses a limit ("Treating as warning and moving on").
  'nvidia-smi': {
    'limit-set': /Power limit for GPU \S+ was set to/,
    'no-permission': /Insufficient Permissions/,
    'not-supported': /not supported/i,
  },
  sudo: { refused: /^sudo/ },
  systemctl: { 'needs-authentication': /authentication/i },
} as const satisfies Readonly<Record<string, Readonly<Record<string, RegExp>>>>;

type Program = keyof typeof PATTERNS;

/** @example foreignCode('uv', 'No space left on device') // 'disk-full' */
export function foreignCode<P extends Program>(program: P, text: string): keyof (typeof PATTERNS)[P] | undefined {
  const patterns: Readonly<Record<string, RegExp>> = PATTERNS[program];
  return Object.entries(patterns).find(([, pattern]) => pattern.test(text))?.[0] as keyof (typeof PATTERNS)[P];
}

/** Commander and uv begin a message with a label, which Heliotrope's own output already has. */
export const withoutErrorLabel = (text: string): string => text.replace(/^error: /, '');
