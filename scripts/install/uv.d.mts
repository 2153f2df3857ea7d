export const installWithUv: (python: string, args: readonly string[]) => boolean;
