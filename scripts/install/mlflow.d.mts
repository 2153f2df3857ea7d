export function findMlflowPython(): string | undefined;
