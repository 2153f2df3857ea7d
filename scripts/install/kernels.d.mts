export function findKernels(): string | undefined;
