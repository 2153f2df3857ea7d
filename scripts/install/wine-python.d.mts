export const WINDOWS_PYTHON: string;
export function hasWindowsPython(): boolean;
