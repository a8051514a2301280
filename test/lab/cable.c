// cable FILE DEVICE DEVICE: joins two new TUN devices, for kernels without netem. FILE holds the
// one-way delay in ms, the rate in Mbit/s (0 for no limit), the loss in percent, and the queue's
// length in ms. Each direction has that rate, and drops what its queue cannot take.
// TCP's segments cross in batches, as the sender's kernel made them, which saves most system calls.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <linux/virtio_net.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { REREAD_MS = 10, IDLE_MS = 900, READS_MAX = 64, HELD_BYTES_MAX = 64 << 20 };
enum { ETHERNET_BYTES = 14, TCP_IP_BYTES = 52 };

struct packet { struct packet *next; double due_ms; long length; char bytes[]; };
struct direction { int from, to; struct packet *first, *last; long held_bytes; double free_at_ms; };

static double delay_ms, mbit, loss_percent, queue_ms;

static double now_ms() {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1e3 + now.tv_nsec / 1e6;
}

static void read_shape(const char *path) {
  FILE *file = fopen(path, "r");
  if (file == nullptr || fscanf(file, "%lf %lf %lf %lf", &delay_ms, &mbit, &loss_percent, &queue_ms) != 4)
    err(1, "%s", path);
  fclose(file);
}

static int open_device(const char *name) {
  struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
  strncpy(request.ifr_name, name, IFNAMSIZ - 1);
  int fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
  if (fd < 0 || ioctl(fd, TUNSETIFF, &request) < 0) err(1, "%s", name);
  if (ioctl(fd, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4) < 0) err(1, "%s", name);
  return fd;
}

// On a wire, every segment of a batch would have its own headers.
static long wire_bytes(const struct virtio_net_hdr *header, long length) {
  long payload = length - (long)sizeof *header - TCP_IP_BYTES;
  long segments = header->gso_size == 0 ? 1 : (payload + header->gso_size - 1) / header->gso_size;
  return payload + segments * (TCP_IP_BYTES + ETHERNET_BYTES);
}

static void receive(struct direction *way, double now) {
  static struct { struct virtio_net_hdr header; char rest[1 << 16]; } input;
  for (int count = 0; count < READS_MAX; count++) {
    long length = read(way->from, &input, sizeof input);
    if (length <= 0) return;
    if (way->free_at_ms < now) way->free_at_ms = now;
    if (drand48() * 100 < loss_percent) continue;
    if (way->free_at_ms - now > queue_ms || way->held_bytes > HELD_BYTES_MAX) continue;
    if (mbit > 0) way->free_at_ms += wire_bytes(&input.header, length) * 8 / (mbit * 1e3);
    struct packet *packet = malloc(sizeof *packet + length);
    if (packet == nullptr) err(1, "malloc");
    *packet = (struct packet){nullptr, way->free_at_ms + delay_ms, length};
    memcpy(packet->bytes, &input, length);
    if (way->first == nullptr) way->first = packet;
    else way->last->next = packet;
    way->last = packet;
    way->held_bytes += length;
  }
}

// Returns the time until the next packet is due.
static double deliver(struct direction *way, double now) {
  while (way->first != nullptr && way->first->due_ms <= now) {
    struct packet *packet = way->first;
    (void)!write(way->to, packet->bytes, packet->length); // A device that is down loses it.
    way->first = packet->next;
    way->held_bytes -= packet->length;
    free(packet);
  }
  return way->first == nullptr ? IDLE_MS : way->first->due_ms - now;
}

int main(int count, char **words) {
  if (count != 4) errx(2, "usage: cable FILE DEVICE DEVICE");
  int left = open_device(words[2]), right = open_device(words[3]);
  if (daemon(1, 1) < 0) err(1, "daemon");
  srand48(getpid());
  struct direction ways[] = {{.from = left, .to = right}, {.from = right, .to = left}};
  struct pollfd events[] = {{left, POLLIN, 0}, {right, POLLIN, 0}};
  for (double read_at_ms = 0;;) {
    double now = now_ms(), wait_ms = IDLE_MS;
    if (now - read_at_ms >= REREAD_MS) {
      read_shape(words[1]);
      read_at_ms = now;
    }
    for (int at = 0; at < 2; at++) {
      if (events[at].revents & POLLERR) usleep(1000); // The device is moving to its machine.
      if (events[at].revents & POLLIN) receive(&ways[at], now);
      double due_in_ms = deliver(&ways[at], now);
      if (due_in_ms < wait_ms) wait_ms = due_in_ms;
    }
    ppoll(events, 2, &(struct timespec){0, wait_ms * 1e6}, nullptr);
  }
}
