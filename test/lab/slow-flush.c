// slow-flush FILE PROGRAM...: becomes the program, whose flushes then wait for as many
// milliseconds as FILE says. A change of the file also applies to the flushes that are waiting.
// A seccomp filter holds the calls, so this works for children and for programs without libc.
// Writes to a file that was opened with O_DSYNC are not held. Needs root and Linux 5.19.
#define _GNU_SOURCE
#include <err.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { HELD_MAX = 4096, REREAD_MS = 100 };

#define HOLD(call) \
  BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF)

static long now_ms() {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static long read_delay_ms(const char *path) {
  long ms;
  FILE *file = fopen(path, "r");
  if (file == nullptr || fscanf(file, "%ld", &ms) != 1) err(1, "%s", path);
  fclose(file);
  return ms;
}

// Returns when the program and all its children have ended.
static void hold_flushes(int listener, const char *path) {
  static struct { __u64 id; long since_ms; } held[HELD_MAX];
  for (unsigned first = 0, end = 0;;) {
    long delay_ms = read_delay_ms(path), wait_ms = -1;
    for (; first != end; first++) {
      long left_ms = held[first % HELD_MAX].since_ms + delay_ms - now_ms();
      if (left_ms > 0) {
        wait_ms = left_ms < REREAD_MS ? left_ms : REREAD_MS;
        break;
      }
      struct seccomp_notif_resp go = {
          .id = held[first % HELD_MAX].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
      ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &go); // This fails if the caller was killed.
    }
    struct pollfd events = {listener, end - first < HELD_MAX ? POLLIN : 0, 0};
    poll(&events, 1, wait_ms);
    if (events.revents & POLLHUP) return;
    struct seccomp_notif call = {0};
    if (!(events.revents & POLLIN) || ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) < 0) continue;
    held[end % HELD_MAX].id = call.id;
    held[end++ % HELD_MAX].since_ms = now_ms();
  }
}

static int install_filter() {
  struct sock_filter rules[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
      HOLD(SYS_fsync), HOLD(SYS_fdatasync), HOLD(SYS_syncfs), HOLD(SYS_msync),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)};
  struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
  int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
  int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
  if (listener < 0) err(1, "seccomp");
  return listener;
}

// The holder is a grandchild, so that the program does not find it among its children.
static void start_holder(int channel, const char *path) {
  pid_t program = getpid();
  if (fork() != 0) {
    wait(nullptr);
    return;
  }
  if (fork() != 0) _exit(0);
  setsid();
  dup2(channel, 0);
  close_range(1, ~0U, 0);
  int number;
  if (read(0, &number, sizeof number) != sizeof number) _exit(1);
  int listener = syscall(SYS_pidfd_getfd, syscall(SYS_pidfd_open, program, 0), number, 0);
  if (listener < 0 || write(0, "", 1) != 1) _exit(1);
  setpriority(PRIO_PROCESS, 0, -10);
  hold_flushes(listener, path);
  _exit(0);
}

int main(int count, char **words) {
  if (count < 3) errx(2, "usage: slow-flush FILE PROGRAM...");
  int channel[2];
  if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, channel) < 0) err(1, "socketpair");
  start_holder(channel[1], words[1]);
  close(channel[1]);
  int listener = install_filter();
  char ack;
  if (write(channel[0], &listener, sizeof listener) < 0 || read(channel[0], &ack, 1) != 1)
    errx(1, "the process that holds the flushes did not start");
  execvp(words[2], words + 2);
  err(127, "%s", words[2]);
}
